// A plugin for the contract in contracts/Weather.sol, written with go-ethereum and net/http.
//
// go-ethereum's library is under the LGPL 3.0. This fixture only depends on it, and its component is never distributed.
package main

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/ethereum/go-ethereum/crypto"

	"eigenshift/avs"
	"eigenshift/config"
	"eigenshift/observe"
	"eigenshift/secrets"
	"eigenshift/source"
	"eigenshift/submit"
	_ "eigenshift/wasihttp"
)

func init() {
	avs.Register(plugin{})
	observe.Register(plugin{})
	source.Register(plugin{})
	submit.Register(plugin{})
}

func main() {}

type plugin struct {
	avs.Defaults[request, response]
}

// tenths is an observation. It is encoded as text, as in the plugin in Rust.
type tenths int16

func (t tenths) MarshalBinary() ([]byte, error) {
	return strconv.AppendInt(nil, int64(t), 10), nil
}

func (t *tenths) UnmarshalBinary(text []byte) error {
	number, err := strconv.ParseInt(string(text), 10, 16)
	*t = tenths(number)
	return err
}

func (plugin) Describe() avs.Descriptor {
	return avs.Descriptor{
		Name:    "geth",
		Version: "0.1.0",
		Schema:  "(uint32 index, uint32 createdBlock, uint32 station) -> (uint32 taskIndex, int16 tenths)",
	}
}

func (plugin) Observe(asked observe.Question[request]) (tenths, error) {
	station := asked.Request.Station
	query, err := signedQuery(fmt.Sprintf("/stations/%d", station))
	if err != nil {
		return 0, err
	}
	// The query and the call's arguments must survive this collection.
	query.Header.Set("X-Collections", fmt.Sprint(allocateUntilCollected()))
	// The next collection starts at another point for each station, so it can start while the host delivers the reply.
	allocate(int(station % chunksPerCycle))

	reply, err := http.DefaultClient.Do(query)
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	if reply.StatusCode == http.StatusNotFound {
		return 0, avs.InvalidTask("the service has no station %d", station)
	}
	var body struct{ Tenths *tenths }
	if err := json.NewDecoder(reply.Body).Decode(&body); err != nil {
		return 0, fmt.Errorf("reading a reply with status %d: %w", reply.StatusCode, err)
	}
	if body.Tenths == nil {
		return 0, errors.New("the service sent no temperature")
	}
	return *body.Tenths, nil
}

// signedQuery returns a request with a secp256k1 signature of its path. The signing key is the hash of the API key.
func signedQuery(path string) (*http.Request, error) {
	url, _, err := config.Get("service-url")
	if err != nil {
		return nil, err
	}
	secret, err := secrets.Get("api-key")
	if err != nil {
		return nil, err
	}
	key, err := crypto.ToECDSA(crypto.Keccak256(secret.Bytes()))
	if err != nil {
		return nil, err
	}
	signature, err := crypto.Sign(crypto.Keccak256([]byte(path)), key)
	if err != nil {
		return nil, err
	}
	query, err := http.NewRequest(http.MethodGet, url+path, nil)
	if err != nil {
		return nil, err
	}
	query.Header.Set("Authorization", "Bearer "+secret.Reveal())
	query.Header.Set("X-Signature", hex.EncodeToString(signature))
	return query, nil
}

func (plugin) Combine(task avs.Task[request], seen []observe.Observation[tenths]) ([]response, error) {
	median, err := observe.Median(seen)
	if err != nil {
		return nil, err
	}
	return []response{{TaskIndex: task.Index, Tenths: int16(median)}}, nil
}

func (plugin) Check(task avs.Task[request], _ avs.Peer, signed response) error {
	if signed.TaskIndex != task.Index {
		return avs.Reject("wrong-task", "the response is for task %d", signed.TaskIndex)
	}
	return nil
}
