package logic

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/avstest"
	"eigenshift/source"
	"eigenshift/submit"
)

var response = Response{TaskIndex: 4, Tenths: 215}

func newTask() avs.Task[Request] {
	task := avstest.Task(4, request)
	task.Service.ChainID = 1
	task.Service.ServiceManager = avs.Address{19: 7}
	return task
}

// calldata encodes a call.
func calldata(t *testing.T, signature string, args ...any) []byte {
	t.Helper()
	data, err := abi.EncodeCall(signature, args...)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func TestTheDigestIsTheContracts(t *testing.T) {
	const want = "0x64e538fbcd3a23f3fb317b05336729db7c91bf45c17b97c4272af7503fe6b315"
	if got := (Plugin{}).Digest(newTask(), response); got.String() != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

func TestATimerOrARequestAsksTheContract(t *testing.T) {
	task := newTask()
	want := source.Transact[Request](avs.Transaction{
		To:   task.Service.ServiceManager,
		Data: calldata(t, "ask(uint32)", timerStation),
	})
	for _, trigger := range []source.Trigger{source.Timer{Name: "ask", Slot: 12}, source.Request("42\n")} {
		got, err := Plugin{}.OnTrigger(task.Service, task.ReferenceBlock, trigger)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got %v, %v; want %v", trigger, got, err, want)
		}
	}
}

func TestTheEventCreatesTheTask(t *testing.T) {
	task := newTask()
	event := avs.Log{Topics: []avs.Hash{abi.Topic("Asked(uint32,(uint32,uint32,uint32))"), {31: 4}}, Data: abi.MustEncode(task.Request)}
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
	for _, trigger := range []source.Trigger{source.Request("Berlin"), source.Request("-1"), source.Event{}} {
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
	want := calldata(t, "answer((uint32,uint32,uint32),(uint32,int16),bytes)", task.Request, response, proof)
	if err != nil || got.To != task.Service.ServiceManager || !bytes.Equal(got.Data, want) {
		t.Errorf("got %v, %v; want the calldata %x", got, err, want)
	}
}

func TestTheContractDecidesWhetherATaskIsAnswered(t *testing.T) {
	task := newTask()
	host := avstest.NewHost(t)
	host.OnCall(task.Service.ServiceManager, calldata(t, "isAnswered(uint32)", task.Index), abi.MustEncode(true))
	if answered, err := (Plugin{}).IsAnswered(task, task.ReferenceBlock); err != nil || !answered {
		t.Errorf("got %v, %v; want true", answered, err)
	}
}
