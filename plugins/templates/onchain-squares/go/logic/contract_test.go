package logic

import (
	"bytes"
	"errors"
	"math/big"
	"reflect"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/source"
	"eigenshift/submit"
)

// These tests still pass after you change the function work.
var response = Response{TaskIndex: 4, NumberSquared: big.NewInt(144)}

func newTask() avs.Task[Request] {
	task := avstest.Task(4, Request{Index: 4, CreatedBlock: 9, Number: big.NewInt(12)})
	task.Service.ChainID = 1
	task.Service.ServiceManager = avs.Address{19: 7}
	return task
}

func calldata(t *testing.T, signature string, args ...any) []byte {
	t.Helper()
	data, err := abi.EncodeCall(signature, args...)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestOperatorsAcceptResponsesToThisTaskOnly(t *testing.T) {
	task := newTask()
	signed, err := avstest.Run(Plugin{}, task)
	if err != nil || len(signed) != 1 {
		t.Fatalf("got %v, %v; want one response", signed, err)
	}
	task.Index++
	if (Plugin{}).Check(task, avs.Peer{}, signed[0].Response) == nil {
		t.Error("the response was accepted for another task")
	}
}

func TestTheDigestIsTheContracts(t *testing.T) {
	const want = "0x65da6233088f3108701edceeda7ed1d01742be235bb3e0e5a6d3c62c1a8d3d35"
	if got := (Plugin{}).Digest(newTask(), response); got.String() != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

func TestATimerOrARequestAsksTheContract(t *testing.T) {
	task := newTask()
	want := source.Transact[Request](avs.Transaction{
		To:   task.Service.ServiceManager,
		Data: calldata(t, askFunction, big.NewInt(12)),
	})
	for _, trigger := range []source.Trigger{source.Timer{Name: "ask", Slot: 12}, source.Request("12\n")} {
		got, err := Plugin{}.OnTrigger(task.Service, task.ReferenceBlock, trigger)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got %v, %v; want %v", trigger, got, err, want)
		}
	}
}

func TestTheEventCreatesTheTask(t *testing.T) {
	task := newTask()
	event := avs.Log{Topics: []avs.Hash{abi.Topic(askedEvent), {31: 4}}, Data: abi.MustEncode(task.Request)}
	got, err := Plugin{}.OnTrigger(task.Service, task.ReferenceBlock, source.Event{Log: event})
	if want := source.CreateAt(4, task.Request); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestATasksIndexIsTheEventsIndexedArgument(t *testing.T) {
	task := newTask()
	event := avs.Log{Topics: []avs.Hash{abi.Topic(askedEvent), {31: 5}}, Data: abi.MustEncode(task.Request)}
	got, err := taskFromEvent(event)
	if want := source.CreateAt(5, task.Request); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	event.Topics[1] = avs.Hash{27: 1}
	if _, err := taskFromEvent(event); !errors.Is(err, avs.ErrInvalidTask) {
		t.Errorf("an index beyond uint32: got %v; want an invalid trigger", err)
	}
}

func TestMalformedTriggersAreInvalid(t *testing.T) {
	task := newTask()
	for _, trigger := range []source.Trigger{source.Request("twelve"), source.Request("-1"), source.Event{}} {
		if _, err := (Plugin{}).OnTrigger(task.Service, task.ReferenceBlock, trigger); !errors.Is(err, avs.ErrInvalidTask) {
			t.Errorf("%v: got %v; want an invalid trigger", trigger, err)
		}
	}
}

func TestACertificateGoesToTheContract(t *testing.T) {
	task := newTask()
	if _, err := (Plugin{}).Submit(task, nil, false, task.ReferenceBlock); !errors.Is(err, submit.ErrNotYet) {
		t.Errorf("without a certificate: got %v; want ErrNotYet", err)
	}
	proof := []byte{1, 2, 3}
	certificates := []submit.Certificate[Response]{{Response: response, Proof: proof}}
	got, err := Plugin{}.Submit(task, certificates, false, task.ReferenceBlock)
	want := calldata(t, answerFunction, task.Request, response, proof)
	if err != nil || got.To != task.Service.ServiceManager || !bytes.Equal(got.Data, want) {
		t.Errorf("got %v, %v; want the calldata %x", got, err, want)
	}
}

func TestTheContractDecidesWhetherATaskIsAnswered(t *testing.T) {
	task := newTask()
	avstest.NewHost(t).OnCall(task.Service.ServiceManager, calldata(t, isAnsweredFunction, task.Index), abi.MustEncode(true))
	if answered, err := (Plugin{}).IsAnswered(task, task.ReferenceBlock); err != nil || !answered {
		t.Errorf("got %v, %v; want true", answered, err)
	}
}
