package wasihttp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"

	"eigenshift/internal/fault"
	"eigenshift/internal/wit"
	handler "eigenshift/internal/wit/wasi_http_outgoing_handler"
	types "eigenshift/internal/wit/wasi_http_types"
	streams "eigenshift/internal/wit/wasi_io_streams"
)

const (
	// maxWriteBytes is the limit of blocking-write-and-flush.
	maxWriteBytes = 4096
	maxReadBytes  = 64 << 10
)

// send drops each resource before it returns, and children before their parents, as the host demands. The collector
// would do so too late and in any order. Dropping a resource that was given away does nothing.
func send(request outgoing) (*http.Response, error) {
	built, err := build(request)
	if err != nil {
		return nil, err
	}
	// Only a second call of Body, Write, Consume or Stream can fail.
	body := built.Body().Ok()
	defer body.Drop()
	handled := handler.Handle(built, wit.None[*types.RequestOptions]())
	if handled.IsErr() {
		return nil, toError(request.authority, handled.Err())
	}
	pending := handled.Ok()
	defer pending.Drop()
	write(body, request.body)
	ready := pending.Subscribe()
	ready.Block()
	ready.Drop()
	outcome, ok := pending.Get().Get()
	switch {
	case !ok || outcome.IsErr():
		return nil, errors.New("the host gave no response")
	case outcome.Ok().IsErr():
		return nil, toError(request.authority, outcome.Ok().Err())
	}
	incoming := outcome.Ok().Ok()
	defer incoming.Drop()
	return read(incoming, request.method)
}

func build(request outgoing) (*types.OutgoingRequest, error) {
	var entries []wit.Tuple2[string, []byte]
	var names []string
	for _, header := range request.headers {
		entries = append(entries, wit.Tuple2[string, []byte]{F0: fault.String(header.name), F1: []byte(header.value)})
		names = append(names, header.name)
	}
	// A value may be an API key, so errors have only the names.
	fields := types.FieldsFromList(entries)
	if fields.IsErr() && fields.Err().Tag() == types.HeaderError_InvalidSyntax {
		return nil, fmt.Errorf("one of the headers %q has an invalid name or value", names)
	} else if fields.IsErr() {
		return nil, fmt.Errorf("a plugin cannot set one of the headers %q", names)
	}
	scheme := types.MakeSchemeHttp()
	if request.scheme == "https" {
		scheme = types.MakeSchemeHttps()
	}
	built := types.MakeOutgoingRequest(fields.Ok())
	var err error
	switch {
	case built.SetMethod(toMethod(request.method)).IsErr():
		err = errors.New("invalid method: write one like GET or POST")
	case built.SetScheme(wit.Some(scheme)).IsErr(), built.SetAuthority(wit.Some(fault.String(request.authority))).IsErr():
		err = errors.New("invalid host or port")
	case built.SetPathWithQuery(wit.Some(request.target)).IsErr():
		err = errors.New("the URL is invalid or too long")
	default:
		return built, nil
	}
	built.Drop()
	return nil, err
}

func toMethod(name string) types.Method {
	switch name {
	case http.MethodGet:
		return types.MakeMethodGet()
	case http.MethodHead:
		return types.MakeMethodHead()
	case http.MethodPost:
		return types.MakeMethodPost()
	case http.MethodPut:
		return types.MakeMethodPut()
	case http.MethodDelete:
		return types.MakeMethodDelete()
	case http.MethodPatch:
		return types.MakeMethodPatch()
	}
	return types.MakeMethodOther(fault.String(name))
}

// write reports no error. It fails when the request does, and the pending response has the reason.
func write(body *types.OutgoingBody, content []byte) {
	stream := body.Write().Ok()
	for part := range slices.Chunk(content, maxWriteBytes) {
		if written := stream.BlockingWriteAndFlush(part); written.IsErr() {
			_ = streamError(written.Err())
			stream.Drop()
			body.Drop()
			return
		}
	}
	stream.Drop()
	types.OutgoingBodyFinish(body, wit.None[*types.Fields]())
}

func read(incoming *types.IncomingResponse, method string) (*http.Response, error) {
	status := int(incoming.Status())
	response := &http.Response{
		Status:     fmt.Sprintf("%d %s", status, http.StatusText(status)),
		StatusCode: status,
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
		Header:     http.Header{},
	}
	fields := incoming.Headers()
	for _, entry := range fields.Entries() {
		response.Header.Add(entry.F0, string(entry.F1))
	}
	fields.Drop()

	body := incoming.Consume().Ok()
	defer body.Drop()
	stream := body.Stream().Ok()
	defer stream.Drop()
	// The parts stay in memory until the call ends, so joining them would double it.
	var parts []io.Reader
	for {
		part := stream.BlockingRead(maxReadBytes)
		if part.IsErr() {
			if err := streamError(part.Err()); err != nil {
				return nil, fmt.Errorf("reading the response: %w", err)
			}
			break
		}
		parts = append(parts, bytes.NewReader(part.Ok()))
		response.ContentLength += int64(len(part.Ok()))
	}
	response.Body = io.NopCloser(io.MultiReader(parts...))
	if method == http.MethodHead {
		var err error
		if response.ContentLength, err = strconv.ParseInt(response.Header.Get("Content-Length"), 10, 64); err != nil {
			response.ContentLength = -1
		}
	}
	return response, nil
}

// streamError returns nil at the end of a stream.
func streamError(failure streams.StreamError) error {
	if failure.Tag() == streams.StreamError_Closed {
		return nil
	}
	cause := failure.LastOperationFailed()
	defer cause.Drop()
	return errors.New(cause.ToDebugString())
}

func toError(authority string, code types.ErrorCode) error {
	switch code.Tag() {
	case types.ErrorCode_HttpRequestDenied:
		return errors.New("the operator's host refuses requests to " + authority)
	case types.ErrorCode_InternalError:
		if cause, ok := code.InternalError().Get(); ok {
			return errors.New(cause)
		}
	}
	return errors.New(errorNames[code.Tag()])
}

// errorNames are the cases of wasi:http's error-code, in their order.
var errorNames = [types.ErrorCode_InternalError + 1]string{
	"DNS-timeout", "DNS-error", "destination-not-found", "destination-unavailable", "destination-IP-prohibited",
	"destination-IP-unroutable", "connection-refused", "connection-terminated", "connection-timeout",
	"connection-read-timeout", "connection-write-timeout", "connection-limit-reached", "TLS-protocol-error",
	"TLS-certificate-error", "TLS-alert-received", "HTTP-request-denied", "HTTP-request-length-required",
	"HTTP-request-body-size", "HTTP-request-method-invalid", "HTTP-request-URI-invalid", "HTTP-request-URI-too-long",
	"HTTP-request-header-section-size", "HTTP-request-header-size", "HTTP-request-trailer-section-size",
	"HTTP-request-trailer-size", "HTTP-response-incomplete", "HTTP-response-header-section-size",
	"HTTP-response-header-size", "HTTP-response-body-size", "HTTP-response-trailer-section-size",
	"HTTP-response-trailer-size", "HTTP-response-transfer-coding", "HTTP-response-content-coding",
	"HTTP-response-timeout", "HTTP-upgrade-failed", "HTTP-protocol-error", "loop-detected", "configuration-error",
	"internal-error",
}
