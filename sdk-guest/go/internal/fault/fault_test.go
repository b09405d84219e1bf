package fault

import (
	"errors"
	"testing"
)

func TestATextForTheHostIsUTF8AndHasOnlyTheOriginOfAURL(t *testing.T) {
	for text, want := range map[string]string{
		`Get "https://api.example.org/v3/KEY?key=KEY": timeout`:     `Get "https://api.example.org": timeout`,
		`Get "http://me:KEY@a:1?q=\"KEY": parse "https://b/KEY": x`: `Get "http://a:1": parse "https://b": x`,
		`the import "http" is missing, "http`:                       `the import "http" is missing, "http`,
		"a\xffb":                                                    "a\uFFFDb",
	} {
		if got := Text(errors.New(text)); got != want {
			t.Errorf("got %s; want %s", got, want)
		}
	}
}
