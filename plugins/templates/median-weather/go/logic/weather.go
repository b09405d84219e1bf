// Package logic agrees on a temperature. Each operator queries a service and may get a different value. All sign the median.
package logic

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"eigenshift/avs"
	"eigenshift/observe"
	_ "eigenshift/wasihttp" // Sends the requests of net/http through the host.
)

// serviceURL is the web service. avs.toml must allow it.
const serviceURL = "https://api.example.org"

// Request is the request of a task.
type Request struct {
	Station uint32
}

// Response contains the task's index, so that it cannot be replayed for another task.
type Response struct {
	TaskIndex uint32
	Tenths    int16
}

// Tenths is tenths of a degree Celsius. It is encoded as text, so that each operator's observation is human-readable.
type Tenths int16

// MarshalBinary returns the only encoding that the SDK accepts from other operators.
func (t Tenths) MarshalBinary() ([]byte, error) {
	return strconv.AppendInt(nil, int64(t), 10), nil
}

// UnmarshalBinary reads a decimal number.
func (t *Tenths) UnmarshalBinary(text []byte) error {
	number, err := strconv.ParseInt(string(text), 10, 16)
	if err != nil {
		return errors.New("expected a whole number of tenths, like 215")
	}
	*t = Tenths(number)
	return nil
}

// Plugin implements [avs.Plugin] and [observe.Observer].
type Plugin struct {
	avs.Defaults[Request, Response]
}

// Describe returns the name and the version in avs.toml, and the encoding of requests and responses.
func (Plugin) Describe() avs.Descriptor {
	return avs.Descriptor{
		Name:    "median-weather",
		Version: "0.1.0",
		Schema:  "(uint32 station) -> (uint32 taskIndex, int16 tenths)",
	}
}

// Observe queries the service. Change this function first.
func (Plugin) Observe(asked observe.Question[Request]) (Tenths, error) {
	reply, err := http.Get(fmt.Sprintf("%s/stations/%d", serviceURL, asked.Request.Station))
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	if reply.StatusCode/100 != 2 {
		return 0, fmt.Errorf("the service answered with status %d", reply.StatusCode)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return 0, err
	}
	var tenths Tenths
	if err := tenths.UnmarshalBinary(bytes.TrimSpace(body)); err != nil {
		return 0, fmt.Errorf("the service sent no temperature: %w", err)
	}
	return tenths, nil
}

// Combine returns the median. It must be deterministic, and a malicious operator can report any value.
func (Plugin) Combine(task avs.Task[Request], seen []observe.Observation[Tenths]) ([]Response, error) {
	median, err := observe.Median(seen)
	if err != nil {
		return nil, err
	}
	return []Response{{TaskIndex: task.Index, Tenths: int16(median)}}, nil
}

// Check rejects a response to another task. The response may come from a malicious operator.
func (Plugin) Check(task avs.Task[Request], _ avs.Peer, response Response) error {
	if response.TaskIndex != task.Index {
		return avs.Reject("wrong-task", "the response is for task %d", response.TaskIndex)
	}
	return nil
}
