package chain

import (
	"errors"

	"eigenshift/avs"
	"eigenshift/internal/chainerr"
	"eigenshift/internal/convert"
	"eigenshift/internal/wit"
	host "eigenshift/internal/wit/eigenshift_avs_chain"
)

func call(to avs.Address, data []byte, block *uint64) ([]byte, error) {
	return chainerr.Unwrap(host.Call(to[:], data, wit.Optional(block)), denied)
}

func logs(address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	found, err := chainerr.Unwrap(host.Logs(address[:], convert.Topics(topics0), start, end), denied)
	if err != nil {
		return nil, err
	}
	return convert.Each(found, convert.Log), nil
}

func header(block *uint64) (Header, error) {
	found, err := chainerr.Unwrap(host.Header(wit.Optional(block)), denied)
	if err != nil {
		return Header{}, err
	}
	return Header{convert.Block(found.Block), convert.Time(found.Timestamp)}, nil
}

func denied() error {
	return errors.New("chain reads are not allowed here: list `chain` in the imports of avs.toml, and read in another callback")
}
