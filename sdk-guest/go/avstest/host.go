package avstest

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/fake"
)

// Host answers the calls of the packages chain, config, secrets, state and wasihttp. It grants every import to every
// callback, and has no limits; eigenshift plugin test checks those.
type Host struct {
	Config  map[string]string
	Secrets map[string]string
	State   map[string][]byte
	HTTP    http.Handler // Serves the requests to all hosts.
	Logs    []avs.Log
	Headers []chain.Header // The last is the block of the callback.

	calls     map[call]reply
	stateLock sync.Mutex
}

type call struct {
	to   avs.Address
	data string
}

type reply struct {
	result []byte
	err    error
}

// NewHost installs an empty host until the test ends. A program has one host at a time, so do not call t.Parallel.
func NewHost(t testing.TB) *Host {
	host := &Host{
		Config:  map[string]string{},
		Secrets: map[string]string{},
		State:   map[string][]byte{},
		calls:   map[call]reply{},
	}
	previous := fake.Installed
	fake.Installed = imports{host}
	t.Cleanup(func() { fake.Installed = previous })
	return host
}

// OnCall sets the result of a contract call, at every block. Other calls revert.
func (h *Host) OnCall(to avs.Address, calldata, result []byte) {
	h.calls[call{to, string(calldata)}] = reply{result: result}
}

// FailCall makes a contract call fail, for example with [chain.ErrUnavailable].
func (h *Host) FailCall(to avs.Address, calldata []byte, err error) {
	h.calls[call{to, string(calldata)}] = reply{err: err}
}

// imports keeps the methods of fake.Host out of the public type.
type imports struct{ host *Host }

func (i imports) Call(to avs.Address, data []byte, _ *uint64) ([]byte, error) {
	reply, ok := i.host.calls[call{to, string(data)}]
	if !ok {
		return nil, &chain.RevertError{}
	}
	return bytes.Clone(reply.result), reply.err
}

func (i imports) Logs(address avs.Address, topics0 []avs.Hash, start, end uint64) []avs.Log {
	var found []avs.Log
	for _, log := range i.host.Logs {
		hasTopic := len(topics0) == 0 || len(log.Topics) > 0 && slices.Contains(topics0, log.Topics[0])
		if log.Address == address && hasTopic && start <= log.Block.Number && log.Block.Number <= end {
			found = append(found, log)
		}
	}
	return found
}

func (i imports) Header(block *uint64) (avs.BlockID, time.Time, error) {
	for _, header := range slices.Backward(i.host.Headers) {
		if block == nil || header.Block.Number == *block {
			return header.Block, header.Time, nil
		}
	}
	return avs.BlockID{}, time.Time{}, chain.ErrUnknownBlock
}

func (i imports) Config(key string) (string, bool) {
	value, ok := i.host.Config[key]
	return value, ok
}

func (i imports) Secret(name string) (string, bool) {
	value, ok := i.host.Secrets[name]
	return value, ok
}

func (i imports) State(use func(map[string][]byte)) {
	i.host.stateLock.Lock()
	defer i.host.stateLock.Unlock()
	use(i.host.State)
}

func (i imports) RoundTrip(request *http.Request) (*http.Response, error) {
	if i.host.HTTP == nil {
		return nil, errors.New("the test's host has no web service: set its field HTTP")
	}
	recorder := httptest.NewRecorder()
	i.host.HTTP.ServeHTTP(recorder, request)
	return recorder.Result(), nil
}
