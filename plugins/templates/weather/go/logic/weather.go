// Package logic answers the questions of the contract Weather from a web service.
// Each operator queries the service with its own API key, and all sign the median.
package logic

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"eigenshift/avs"
	"eigenshift/observe"
	"eigenshift/onchain"
	"eigenshift/secrets"
	_ "eigenshift/wasihttp" // Sends the requests of net/http through the host.

	"example.com/onchain-weather-go/bindings"
)

// serviceURL is the web service. avs.toml must allow it.
const serviceURL = "https://api.example.org"

// Tenths is tenths of a degree Celsius.
type Tenths = observe.Text[int16]

// Observe queries the service. Change this function first.
func Observe(request bindings.Request, _ onchain.Context) (Tenths, error) {
	key, err := secrets.Get("api-key")
	if err != nil {
		return Tenths{}, err
	}
	query, err := http.NewRequest(http.MethodGet, fmt.Sprintf("%s/stations/%d", serviceURL, request.Station), nil)
	if err != nil {
		return Tenths{}, err
	}
	query.Header.Set("Authorization", "Bearer "+strings.TrimSpace(key.Reveal()))
	reply, err := http.DefaultClient.Do(query)
	if err != nil {
		return Tenths{}, err
	}
	defer reply.Body.Close()
	// Anybody may ask the contract. Other errors are retried, and each retry uses the operators' API quota.
	if reply.StatusCode == http.StatusNotFound {
		return Tenths{}, avs.InvalidTask("the service has no station %d", request.Station)
	}
	if reply.StatusCode/100 != 2 {
		return Tenths{}, fmt.Errorf("the service answered with status %d", reply.StatusCode)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return Tenths{}, err
	}
	// A struct's field would also match "Tenths" and "TENTHS".
	var fields map[string]json.RawMessage
	var tenths Tenths
	if json.Unmarshal(body, &fields) != nil || tenths.UnmarshalBinary(fields["tenths"]) != nil {
		return Tenths{}, errors.New("the service sent no temperature")
	}
	return tenths, nil
}

// Combine returns the median. It must be deterministic, and a malicious operator can report any value.
func Combine(_ bindings.Request, seen []observe.Observation[Tenths], _ onchain.Context) (bindings.Response, error) {
	median, err := observe.Median(observe.Numbers(seen))
	return bindings.Response{Tenths: median}, err
}
