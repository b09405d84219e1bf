package observe

import (
	"fmt"
	"strconv"
)

// Text is a number that is encoded in decimal digits, so that people can read each operator's observation.
type Text[V Integer] struct{ Number V }

// ParseText reads a decimal number. One outside the range of V is an error.
func ParseText[V Integer](text []byte) (Text[V], error) {
	if wide, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		if number := V(wide); int64(number) == wide && (number < 0) == (wide < 0) {
			return Text[V]{number}, nil
		}
	} else if wide, err := strconv.ParseUint(string(text), 10, 64); err == nil {
		if number := V(wide); uint64(number) == wide && number > 0 {
			return Text[V]{number}, nil
		}
	}
	return Text[V]{}, fmt.Errorf("expected a whole number that fits %T", V(0))
}

// MarshalBinary returns the only encoding that the SDK accepts from other operators.
func (t Text[V]) MarshalBinary() ([]byte, error) { return fmt.Appendf(nil, "%d", t.Number), nil }

// UnmarshalBinary is like [ParseText].
func (t *Text[V]) UnmarshalBinary(text []byte) (err error) {
	*t, err = ParseText[V](text)
	return err
}

// Numbers unwraps the observations, for [Median], [Majority] or [Within].
func Numbers[V Integer](seen []Observation[Text[V]]) []Observation[V] {
	return Map(seen, func(text Text[V]) V { return text.Number })
}
