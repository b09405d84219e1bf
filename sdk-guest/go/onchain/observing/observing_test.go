package observing

import (
	"testing"

	"eigenshift/avstest"
	"eigenshift/observe"
	"eigenshift/onchain"
)

func TestBothCallbacksGetTheRequestAndTheSameContext(t *testing.T) {
	var contexts []onchain.Context
	plugin := observer[uint8, uint8, uint8]{
		func(request uint8, context onchain.Context) (uint8, error) {
			contexts = append(contexts, context)
			return request + 1, nil
		},
		func(request uint8, seen []observe.Observation[uint8], context onchain.Context) (uint8, error) {
			contexts = append(contexts, context)
			return request * seen[0].Value, nil
		},
	}
	question := onchain.Question[uint8]{Origin: onchain.Origin{Index: 4}, Request: 6}
	value, _ := plugin.Observe(avstest.Question(question))
	got, err := plugin.Combine(avstest.Task(9, question), avstest.Observations(value))
	if err != nil || len(got) != 1 || got[0] != 42 || contexts[0] != contexts[1] || contexts[0].Question.Index != 4 {
		t.Errorf("got %v, %v with %v", got, err, contexts)
	}
}
