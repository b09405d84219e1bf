// Package logic answers the questions of the contract Weather from a web service.
//
//   - When a timer fires or an administrator sends a request, the leader sends a transaction that calls ask.
//   - The contract's event Asked makes each operator query the service, with its own API key.
//   - Every operator signs the median of the observations.
//   - One operator submits the answer to the contract, with the aggregate signature.
package logic

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"eigenshift/avs"
	"eigenshift/observe"
	"eigenshift/secrets"
	_ "eigenshift/wasihttp" // Sends the requests of net/http through the host.
)

// serviceURL is the web service. avs.toml must allow it.
const serviceURL = "https://api.example.org"

// Request is a question, as the contract stores it.
type Request struct {
	Index        uint32
	CreatedBlock uint32
	Station      uint32
}

// Response is what operators sign.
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

// Plugin implements [avs.Plugin] and [observe.Observer] here, and the interfaces to the contract in contract.go.
type Plugin struct {
	avs.Defaults[Request, Response]
}

// Describe returns the name and the version in avs.toml, and the encoding of requests and responses.
func (Plugin) Describe() avs.Descriptor {
	return avs.Descriptor{
		Name:    "onchain-weather",
		Version: "0.1.0",
		Schema:  "(uint32 index, uint32 createdBlock, uint32 station) -> (uint32 taskIndex, int16 tenths)",
	}
}

// Observe queries the service. Change this function first.
func (Plugin) Observe(asked observe.Question[Request]) (Tenths, error) {
	station := asked.Request.Station
	key, err := secrets.Get("api-key")
	if err != nil {
		return 0, err
	}
	query, err := http.NewRequest(http.MethodGet, fmt.Sprintf("%s/stations/%d", serviceURL, station), nil)
	if err != nil {
		return 0, err
	}
	query.Header.Set("Authorization", "Bearer "+strings.TrimSpace(key.Reveal()))
	reply, err := http.DefaultClient.Do(query)
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	// Anybody may ask the contract. Other errors are retried, and each retry uses the operators' API quota.
	if reply.StatusCode == http.StatusNotFound {
		return 0, avs.InvalidTask("the service has no station %d", station)
	}
	if reply.StatusCode/100 != 2 {
		return 0, fmt.Errorf("the service answered with status %d", reply.StatusCode)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return 0, err
	}
	// A struct's field would also match "Tenths" and "TENTHS".
	var fields map[string]json.RawMessage
	var tenths Tenths
	if json.Unmarshal(body, &fields) != nil || tenths.UnmarshalBinary(fields["tenths"]) != nil {
		return 0, errors.New("the service sent no temperature")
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
