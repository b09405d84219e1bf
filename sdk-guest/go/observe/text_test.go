package observe

import (
	"testing"

	"eigenshift/internal/codec"
)

func checkTexts[V Integer](t *testing.T, valid bool, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if got, err := codec.DecodeCanonical[Text[V]]([]byte(text)); (err == nil) != valid {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
}

func TestANumberHasOneText(t *testing.T) {
	checkTexts[int16](t, true, "0", "-32768", "32767")
	checkTexts[int16](t, false, "", "warm", "007", "-0", "+1", " 1", "32768")
	checkTexts[uint64](t, true, "18446744073709551615")
}

func TestANumberIsNeverTruncated(t *testing.T) {
	_, narrow := ParseText[uint8]([]byte("256"))
	_, unsigned := ParseText[uint64]([]byte("-1"))
	_, signed := ParseText[int64]([]byte("9223372036854775808"))
	if narrow == nil || unsigned == nil || signed == nil {
		t.Errorf("got %v, %v, %v; want three errors", narrow, unsigned, signed)
	}
}
