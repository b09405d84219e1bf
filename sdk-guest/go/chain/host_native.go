//go:build !wasip1

package chain

import (
	"eigenshift/avs"
	"eigenshift/internal/fake"
)

func call(to avs.Address, data []byte, block *uint64) ([]byte, error) {
	host, err := fake.Current()
	if err != nil {
		return nil, err
	}
	return host.Call(to, data, block)
}

func logs(address avs.Address, topics0 []avs.Hash, start, end uint64) ([]avs.Log, error) {
	host, err := fake.Current()
	if err != nil {
		return nil, err
	}
	return host.Logs(address, topics0, start, end), nil
}

func header(block *uint64) (found Header, err error) {
	host, err := fake.Current()
	if err == nil {
		found.Block, found.Time, err = host.Header(block)
	}
	return found, err
}
