// Package wasihttp sends the requests of net/http through the host. List http in the imports of avs.toml, and allow
// each service there. Only Respond and Observe may send requests.
//
// Importing the package makes http.Get, http.DefaultClient and http.DefaultTransport work:
//
//	import _ "eigenshift/wasihttp"
//
// Any other http.Transport needs sockets, which a plugin does not have. Give such a client a [Transport].
//
// The host handles TLS, timeouts and size limits; Client.Timeout never fires. An http.Client follows redirects as usual,
// and the host checks each of them against the allow-list. Requests are sent one at a time, also from several
// goroutines. In a native program, requests go to the handler of package avstest, and never to the network.
package wasihttp

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

func init() {
	// Libraries assert that DefaultTransport is an *http.Transport, so it is redirected and not replaced.
	if transport, ok := http.DefaultTransport.(*http.Transport); ok {
		// HTTP/2 would register itself for https.
		transport.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
		transport.RegisterProtocol("http", Transport{})
		transport.RegisterProtocol("https", Transport{})
	}
}

// Transport is an [http.RoundTripper] over wasi:http.
type Transport struct{}

// RoundTrip sends a request, and returns once the whole response has arrived.
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	var body []byte
	if request.Body != nil {
		defer request.Body.Close()
		var err error
		if body, err = io.ReadAll(request.Body); err != nil {
			return nil, fmt.Errorf("reading the request's body: %w", err)
		}
	}
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	if request.URL == nil || request.URL.Host == "" || request.URL.Scheme != "http" && request.URL.Scheme != "https" {
		return nil, errInvalidURL
	}
	response, err := send(prepare(request, body))
	if err != nil {
		return nil, err
	}
	response.Request = request
	return response, nil
}

var errInvalidURL = errors.New("invalid URL: expected http:// or https://, and a host")

// outgoing is a request in the terms of wasi:http.
type outgoing struct {
	method, scheme, authority, target string
	headers                           []header
	body                              []byte
}

type header struct{ name, value string }

// managedHeaders belong to the connection. The host refuses them, but libraries set them.
var managedHeaders = []string{"connection", "content-length", "host", "keep-alive", "te", "trailer", "transfer-encoding"}

func prepare(request *http.Request, body []byte) outgoing {
	prepared := outgoing{
		method:    cmp.Or(request.Method, http.MethodGet),
		scheme:    request.URL.Scheme,
		authority: request.URL.Host,
		target:    escape(request.URL.RequestURI()),
		body:      body,
	}
	// Sorted, so that a request does not depend on the order of a map.
	for _, key := range slices.Sorted(maps.Keys(request.Header)) {
		if name := strings.ToLower(key); !slices.Contains(managedHeaders, name) {
			for _, value := range request.Header[key] {
				prepared.headers = append(prepared.headers, header{name, value})
			}
		}
	}
	// Without the length, a host of release 0.2 sends the body in chunks, and simple servers cannot read them.
	if len(body) > 0 || slices.Contains([]string{http.MethodPost, http.MethodPut, http.MethodPatch}, prepared.method) {
		prepared.headers = append(prepared.headers, header{"content-length", strconv.Itoa(len(body))})
	}
	return prepared
}

// escape encodes the bytes that package url leaves in a query, although a request line cannot have them.
func escape(target string) string {
	var escaped strings.Builder
	for _, char := range []byte(target) {
		if char <= ' ' || char >= 0x7f || strings.IndexByte(`"<>`, char) >= 0 {
			fmt.Fprintf(&escaped, "%%%02X", char)
		} else {
			escaped.WriteByte(char)
		}
	}
	return escaped.String()
}
