//go:build !wasip1

package chains

import (
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/chainerr"
	"eigenshift/internal/fake"
)

func sourceChain(chainID uint64) (fake.Chain, error) {
	host, err := fake.Current()
	if err != nil {
		return nil, err
	}
	source, ok := host.SourceChain(chainID)
	if !ok {
		return nil, chainerr.SourceDenied(chainID)
	}
	return source, nil
}

func call(chainID uint64, to avs.Address, data []byte, block *uint64) ([]byte, error) {
	source, err := sourceChain(chainID)
	if err != nil {
		return nil, err
	}
	return source.Call(to, data, block)
}

func logs(chainID uint64, address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	source, err := sourceChain(chainID)
	if err != nil {
		return nil, err
	}
	return source.Logs(address, topics0, start, end), nil
}

func header(chainID uint64, block *uint64) (found chain.Header, err error) {
	source, err := sourceChain(chainID)
	if err == nil {
		found.Block, found.Time, err = source.Header(block)
	}
	return found, err
}
