// Package logic agrees on a temperature. Each operator queries a service and may get a different value. All sign the median.
package logic

import (
	"bytes"
	"fmt"
	"io"
	"net/http"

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

// Tenths is tenths of a degree Celsius.
type Tenths = observe.Text[int16]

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
		return Tenths{}, err
	}
	defer reply.Body.Close()
	if reply.StatusCode/100 != 2 {
		return Tenths{}, fmt.Errorf("the service answered with status %d", reply.StatusCode)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return Tenths{}, err
	}
	return observe.ParseText[int16](bytes.TrimSpace(body))
}

// Combine returns the median. It must be deterministic, and a malicious operator can report any value.
func (Plugin) Combine(task avs.Task[Request], seen []observe.Observation[Tenths]) ([]Response, error) {
	median, err := observe.Median(observe.Numbers(seen))
	return []Response{{TaskIndex: task.Index, Tenths: median}}, err
}

// Digest returns what operators sign: the response together with its task.
func (Plugin) Digest(task avs.Task[Request], response Response) avs.Hash {
	return avs.TaskDigest(task, response)
}

// Check rejects a response to another task. The response may come from a malicious operator.
func (Plugin) Check(task avs.Task[Request], _ avs.Peer, response Response) error {
	if response.TaskIndex != task.Index {
		return avs.Reject("wrong-task", "the response is for task %d", response.TaskIndex)
	}
	return nil
}
