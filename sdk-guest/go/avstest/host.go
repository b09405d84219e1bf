package avstest

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"eigenshift/internal/fake"
)

// Host answers the calls of the packages chain, chains, config, secrets, state and wasihttp. It grants every import to
// every callback, and has no limits; eigenshift plugin test checks those.
type Host struct {
	*Chain // The AVS's chain.

	Config  map[string]string
	Secrets map[string]string
	State   map[string][]byte
	HTTP    http.Handler // Serves the requests to all hosts.

	sources   map[uint64]*Chain
	stateLock sync.Mutex
}

// NewHost installs an empty host until the test ends. A program has one host at a time, so do not call t.Parallel.
func NewHost(t testing.TB) *Host {
	host := &Host{
		Chain:   newChain(),
		Config:  map[string]string{},
		Secrets: map[string]string{},
		State:   map[string][]byte{},
		sources: map[uint64]*Chain{},
	}
	previous := fake.Installed
	fake.Installed = imports{reader{host.Chain}, host}
	t.Cleanup(func() { fake.Installed = previous })
	return host
}

// SourceChain returns the source chain with this id, and adds it at the first call. Reads of other chains are refused,
// like those of a chain that avs.toml does not list.
func (h *Host) SourceChain(id uint64) *Chain {
	if h.sources[id] == nil {
		h.sources[id] = newChain()
	}
	return h.sources[id]
}

// imports keeps the methods of fake.Host out of the public type.
type imports struct {
	reader
	host *Host
}

func (i imports) SourceChain(id uint64) (fake.Chain, bool) {
	source, ok := i.host.sources[id]
	return reader{source}, ok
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
