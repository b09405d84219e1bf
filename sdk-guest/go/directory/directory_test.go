package directory

import (
	"errors"
	"testing"

	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/wit"
	wire "eigenshift/internal/wit/eigenshift_avs_operator_directory"
)

type fixed struct {
	url string
	err error
}

func (f fixed) IsRegistered(_ avs.Service, _ avs.BlockID, operator avs.Address) (bool, error) {
	return operator == avs.Address{}, f.err
}

func (f fixed) OperatorURL(avs.Service, avs.BlockID, avs.Address) (string, error) {
	return f.url, f.err
}

var (
	operator = make([]byte, 20)
	service  = wire.Service{ServiceManager: operator}
	block    = wire.BlockId{Hash: make([]byte, 32)}
)

func TestAnEmptyURLMeansNone(t *testing.T) {
	for url, want := range map[string]wit.Option[string]{"": wit.None[string](), "https://a": wit.Some("https://a")} {
		Register(fixed{url: url})
		if got := exportFetchOperatorUrl(service, block, operator); got.IsErr() || got.Ok() != want {
			t.Errorf("got %v; want %v", got, want)
		}
	}
}

func TestOnlyATransientErrorMeansUnavailable(t *testing.T) {
	for err, want := range map[error]uint8{
		chain.ErrUnknownBlock: wire.DirectoryError_Unavailable,
		errors.New("broken"):  wire.DirectoryError_Other,
	} {
		Register(fixed{err: err})
		if got := exportIsRegisteredOperator(service, block, operator); !got.IsErr() || got.Err().Tag() != want {
			t.Errorf("%v: got %v", err, got)
		}
	}
}
