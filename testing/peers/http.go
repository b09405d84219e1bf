package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxConnections bounds the pool for each node. A client that dials for every late reply spends the shared CPUs on
// connections. The wait for a free connection counts as latency.
const maxConnections = 1024

// httpClient keeps a connection for each concurrent client, and ignores proxy variables.
var httpClient = &http.Client{Transport: &http.Transport{MaxConnsPerHost: maxConnections, MaxIdleConnsPerHost: maxConnections}}

// overloadClients are the values of -overload-client.
var overloadClients = map[string]*http.Client{
	"pool":      httpClient,
	"unbounded": {Transport: &http.Transport{MaxIdleConnsPerHost: maxOpenRequests}},
	"no-pool":   {Transport: oneShotTransport{}},
}

// oneShotTransport opens a connection for each request. Unlike http.Transport, it starts no goroutines, which saves the shared CPUs.
type oneShotTransport struct{}

func (oneShotTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	deadline, _ := request.Context().Deadline()
	dialer := net.Dialer{Deadline: deadline, KeepAlive: -1}
	connection, err := dialer.Dial("tcp", request.URL.Host)
	if err != nil {
		return nil, err
	}
	defer connection.Close()
	last := *request
	last.Close = true
	if err := errors.Join(connection.SetDeadline(deadline), last.Write(connection)); err != nil {
		return nil, err
	}
	reply, err := io.ReadAll(connection)
	if len(reply) == 0 {
		return nil, cmp.Or(err, io.EOF)
	}
	if delay, ok := request.Context().Value(replyDelayKey{}).(*time.Duration); ok {
		if *delay, err = replyDelay(connection.(*net.TCPConn)); err != nil {
			return nil, err
		}
	}
	return http.ReadResponse(bufio.NewReaderSize(bytes.NewReader(reply), len(reply)), request)
}

// replyDelayKey is the context key of a *time.Duration, in which oneShotTransport stores the replyDelay.
type replyDelayKey struct{}

// replyDelay is the time from the last byte sent to the last byte received. The kernel measures it, in steps of up to 10 ms,
// so it excludes this process's wait for a CPU.
func replyDelay(connection *net.TCPConn) (time.Duration, error) {
	raw, err := connection.SyscallConn()
	if err != nil {
		return 0, err
	}
	var info *unix.TCPInfo
	controlErr := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err := errors.Join(controlErr, err); err != nil {
		return 0, err
	}
	return max(0, time.Duration(info.Last_data_sent)-time.Duration(info.Last_data_recv)) * time.Millisecond, nil
}

type statusError struct {
	status int
	body   string
}

func (e statusError) Error() string {
	return fmt.Sprintf("HTTP %d: %s", e.status, e.body)
}

func hasStatus(err error, status int) bool {
	var failure statusError
	return errors.As(err, &failure) && failure.status == status
}

// wasClosed reports whether the server closed the connection without a reply, as a node does beyond its limit on connections.
func wasClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// call sends a GET request, or a POST request with JSON if body is not nil, and decodes the JSON reply.
func call(ctx context.Context, url string, header http.Header, body, reply any) error {
	return callWith(ctx, httpClient, url, header, body, reply)
}

func callWith(ctx context.Context, client *http.Client, url string, header http.Header, body, reply any) error {
	method := http.MethodGet
	var content bytes.Buffer
	if body != nil {
		method = http.MethodPost
		if err := json.NewEncoder(&content).Encode(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, url, &content)
	if err != nil {
		return err
	}
	maps.Copy(request.Header, header)
	request.Header.Set("Content-Type", "application/json")
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return statusError{status: response.StatusCode, body: string(text)}
	}
	return json.Unmarshal(text, reply)
}

// rpc calls a JSON-RPC method.
func rpc(ctx context.Context, url string, result any, method string, params ...any) error {
	reply := struct {
		Result any
		Error  *struct{ Message string }
	}{Result: result}
	request := map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": append([]any{}, params...)}
	if err := call(ctx, url, nil, request, &reply); err != nil {
		return err
	}
	if reply.Error != nil {
		return fmt.Errorf("%s: %s", method, reply.Error.Message)
	}
	return nil
}

// hexBytes is a 0x-prefixed hexadecimal string in JSON.
type hexBytes []byte

func (h hexBytes) MarshalText() ([]byte, error) {
	return hex.AppendEncode([]byte("0x"), h), nil
}

func (h *hexBytes) UnmarshalText(text []byte) (err error) {
	*h, err = hex.AppendDecode(nil, bytes.TrimPrefix(text, []byte("0x")))
	return err
}
