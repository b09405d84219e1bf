//go:build !wasip1

package wasihttp

import (
	"bytes"
	"net/http"

	"eigenshift/internal/fake"
)

func send(request outgoing) (*http.Response, error) {
	host, err := fake.Current()
	if err != nil {
		return nil, err
	}
	url := request.scheme + "://" + request.authority + request.target
	sent, err := http.NewRequest(request.method, url, bytes.NewReader(request.body))
	if err != nil {
		return nil, err
	}
	for _, header := range request.headers {
		sent.Header.Add(header.name, header.value)
	}
	return host.RoundTrip(sent)
}
