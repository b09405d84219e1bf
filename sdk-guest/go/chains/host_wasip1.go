package chains

import (
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/internal/chainerr"
	"eigenshift/internal/convert"
	"eigenshift/internal/wit"
	host "eigenshift/internal/wit/eigenshift_chains_reader"
)

func call(chainID uint64, to avs.Address, data []byte, block *uint64) ([]byte, error) {
	return unwrap(chainID, host.Call(chainID, to[:], data, wit.Optional(block)))
}

func logs(chainID uint64, address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	found, err := unwrap(chainID, host.Logs(chainID, address[:], convert.Topics(topics0), start, end))
	if err != nil {
		return nil, err
	}
	return convert.Each(found, convert.Log), nil
}

func header(chainID uint64, block *uint64) (chain.Header, error) {
	found, err := unwrap(chainID, host.Header(chainID, wit.Optional(block)))
	if err != nil {
		return chain.Header{}, err
	}
	return chain.Header{Block: convert.Block(found.Block), Time: convert.Time(found.Timestamp)}, nil
}

func unwrap[T any](chainID uint64, result wit.Result[T, host.ChainError]) (T, error) {
	return chainerr.Unwrap(result, func() error { return chainerr.SourceDenied(chainID) })
}
