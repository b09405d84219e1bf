package onchain

import (
	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/internal/codec"
)

// The signatures of AvsBase.
const (
	questionTuple      = "(uint32,uint32,uint64,address,uint32,bytes)"
	askedEvent         = "Asked(uint32," + questionTuple + ")"
	answerFunction     = "answer(" + questionTuple + ",bytes,bytes)"
	isAnsweredFunction = "isAnswered(uint32)"
)

// Origin says who asked a question, and when.
type Origin struct {
	Contract     avs.Address // It has emitted the question, and gets the answer.
	Index        uint32      // Within the contract.
	CreatedBlock uint32
	Deadline     uint64      // The end of the contract's response window.
	Consumer     avs.Address // It gets a callback, unless it is zero.
	CallbackGas  uint32
}

// Question is the request of a task. Origin is static, so it is encoded as if its fields were those of Question.
type Question[Req any] struct {
	Origin  Origin
	Request Req
}

// baseQuestion is the struct Question of AvsBase.
type baseQuestion struct {
	Index        uint32
	CreatedBlock uint32
	Deadline     uint64
	Consumer     avs.Address
	CallbackGas  uint32
	Request      []byte
}

// base cannot fail for a question that has been decoded.
func (q Question[Req]) base() baseQuestion {
	o := q.Origin
	return baseQuestion{o.Index, o.CreatedBlock, o.Deadline, o.Consumer, o.CallbackGas, abi.MustEncode(q.Request)}
}

func questionOf[Req any](event avs.Log) (Question[Req], error) {
	if len(event.Topics) != 2 || event.Topics[0] != abi.Topic(askedEvent) {
		return Question[Req]{}, avs.InvalidTask("the event is not Asked of AvsBase")
	}
	q, err := codec.DecodeCanonical[baseQuestion](event.Data)
	if err != nil {
		return Question[Req]{}, avs.InvalidTask("the event Asked is %v", err)
	}
	// The contract has hashed these bytes, so it would refuse an answer with another encoding.
	request, err := codec.DecodeCanonical[Req](q.Request)
	if err != nil {
		const fix = "pass abi.encode of the first struct in Schema to _ask, and rebuild the plugin"
		return Question[Req]{}, avs.InvalidTask("the request of question %d is %v; %s", q.Index, err, fix)
	}
	origin := Origin{event.Address, q.Index, q.CreatedBlock, q.Deadline, q.Consumer, q.CallbackGas}
	return Question[Req]{origin, request}, nil
}
