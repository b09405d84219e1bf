// Package secrets reads the operator's secrets, such as API keys. List secrets in the imports of avs.toml, and name
// each secret there. Only Respond and Observe may read them.
package secrets

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"eigenshift/internal/fault"
)

var errUnknown = errors.New("secrets: avs.toml lists no secret with this name")

// Secret is a value that prints as [redacted].
type Secret struct {
	// Reflection cannot look into a function, so even an unexported field of this type prints no secret.
	reveal func() string
}

// Get returns the secret with this name.
func Get(name string) (Secret, error) {
	if err := fault.Key("secrets", name); err != nil {
		return Secret{}, err
	}
	value, err := get(name)
	return Secret{func() string { return value }}, err
}

// Reveal returns the value as the operator stored it, which may end with a newline. Keep it out of logs and errors.
func (s Secret) Reveal() string {
	if s.reveal == nil {
		return ""
	}
	return s.reveal()
}

// Text is like [Secret.Reveal], but without surrounding whitespace.
func (s Secret) Text() string { return strings.TrimSpace(s.Reveal()) }

// Bytes is like [Secret.Reveal].
func (s Secret) Bytes() []byte { return []byte(s.Reveal()) }

// Format writes [redacted] for every verb.
func (Secret) Format(out fmt.State, _ rune) { io.WriteString(out, "[redacted]") }
