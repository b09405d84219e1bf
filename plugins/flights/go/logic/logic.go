// Package logic decides the claims of the contract FlightDelay, from a web service.
package logic

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"eigenshift/avs"
	"eigenshift/config"
	"eigenshift/onchain"
	"eigenshift/secrets"
	_ "eigenshift/wasihttp" // Sends the requests of net/http through the host.

	"example.com/flights/bindings"
)

const (
	cancelledMinutes = 1440
	maxFlightBytes   = 16
	flightCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-"
)

// Respond returns the delay of each leg.
func Respond(claim bindings.Claim, _ onchain.Context) (bindings.Verdict, error) {
	var verdict bindings.Verdict
	for _, leg := range claim.Legs {
		// Anybody may claim, and the flight becomes part of a URL.
		if leg.Flight == "" || len(leg.Flight) > maxFlightBytes || strings.Trim(leg.Flight, flightCharacters) != "" {
			return verdict, avs.InvalidTask("invalid flight number")
		}
		found, err := lookUp(leg.Flight)
		switch {
		case err != nil:
			return verdict, fmt.Errorf("flight %s: %w", leg.Flight, err)
		case found.Arrival == nil:
			verdict.Delays = append(verdict.Delays, cancelledMinutes)
		case found.Arrival.Delay == nil:
			return verdict, fmt.Errorf("flight %s: the arrival has no delay", leg.Flight)
		default:
			verdict.Delays = append(verdict.Delays, *found.Arrival.Delay)
		}
		verdict.Note += found.Note
	}
	return verdict, nil
}

type status struct {
	Arrival *struct{ Delay *uint32 }
	Note    string
}

func lookUp(flight string) (found status, err error) {
	service, _, err := config.Get("service")
	if err != nil {
		return found, err
	}
	key, err := secrets.Get("api-key")
	if err != nil {
		return found, err
	}
	query, err := http.NewRequest(http.MethodGet, service+"/flights/"+flight, nil)
	if err != nil {
		return found, err
	}
	query.Header.Set("X-Api-Key", strings.TrimSpace(key.Reveal()))
	reply, err := http.DefaultClient.Do(query)
	if err != nil {
		return found, err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return found, fmt.Errorf("status %d", reply.StatusCode)
	}
	err = json.NewDecoder(reply.Body).Decode(&found)
	return found, err
}
