// Shows the behaviour that the request names. tasks.toml has the results that all languages must give.
package main

import (
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	stdlog "log"
	"math/rand/v2"
	"net/http"
	"os"
	"time"

	"eigenshift/avs"
	"eigenshift/log"
	"eigenshift/secrets"
	"eigenshift/state"
	_ "eigenshift/wasihttp"
)

const url = "https://api.example.org/price"

func price() (string, error) {
	key, err := secrets.Get("api-key")
	if err != nil {
		return "", err
	}
	request, _ := http.NewRequest("GET", url, nil)
	request.Header.Set("Authorization", "Bearer "+key.Text())
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()
	if reply.StatusCode == 404 {
		return "", avs.InvalidTask("the service has no such price")
	}
	if reply.StatusCode/100 != 2 {
		return "", fmt.Errorf("the service replied with status %d", reply.StatusCode)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return "", err
	}
	return string(body), state.Set("last-price", body)
}

func show(behaviour string) (any, error) {
	switch behaviour {
	case "log":
		log.Errorf("from the SDK")
		fmt.Println("from standard output")
		stdlog.Print("from the standard logger")
		return "logged", nil
	case "clock":
		return time.Now().Unix(), nil
	case "elapsed":
		return time.Since(time.Now()).Nanoseconds(), nil
	case "date":
		date, err := time.Parse(time.RFC3339, "2024-05-06T07:08:09+02:00")
		return date.Unix(), err
	case "json":
		var value any
		if err := json.Unmarshal([]byte(`{ "a": [1, "\u00fc"] }`), &value); err != nil {
			return nil, err
		}
		text, err := json.Marshal(value)
		return string(text), err
	case "random":
		runs, err := state.Increment(fmt.Sprint("runs-", time.Now().Unix()), 1)
		for _, value := range []any{cryptorand.Text(), rand.Uint64()} {
			if count, err := state.Increment(fmt.Sprint("random-", value), 1); count != runs {
				return "shared", err
			}
		}
		return "own", err
	case "file":
		if text, err := os.ReadFile("avs.toml"); err == nil {
			return string(text), nil
		}
		return "none", nil
	case "status":
		reply, err := http.Get(url)
		if err != nil {
			return nil, err
		}
		return reply.StatusCode, reply.Body.Close()
	case "price":
		return price()
	case "last-price":
		last, _, err := state.Get("last-price")
		return string(last), err
	case "delete":
		if err := errors.Join(state.Set("count", []byte("1")), state.Delete("count")); err != nil {
			return nil, err
		}
		return state.Increment("count", 1)
	case "secret":
		key, err := secrets.Get("api-key")
		return fmt.Sprint(len(key.Bytes()), len(key.Text())), err
	case "unlisted-secret":
		return secrets.Get("other")
	case "failure":
		return nil, errors.New("no result")
	case "retry":
		return nil, avs.RetryAfter(time.Second, nil)
	case "not-applicable":
		return nil, avs.NotApplicable("not here")
	case "bug":
		panic("a bug")
	}
	return nil, avs.InvalidTask("no such behaviour")
}

type plugin struct {
	avs.Defaults[avs.Raw, avs.Raw]
}

func (plugin) Describe() avs.Descriptor {
	return avs.Descriptor{Name: "behaviours", Version: "0.1.0", Schema: "text -> text"}
}

func (plugin) Respond(task avs.Task[avs.Raw]) ([]avs.Raw, error) {
	value, err := show(string(task.Request))
	return []avs.Raw{fmt.Append(nil, value)}, err
}

func (plugin) Digest(_ avs.Task[avs.Raw], response avs.Raw) avs.Hash { return avs.HashOf(response) }

func init() { avs.Register(plugin{}) }

func main() {}
