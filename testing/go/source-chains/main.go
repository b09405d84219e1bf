// Reports the state of a vault on a source chain after each deposit. Its manifest and its recorded tasks are in
// testing/source-chains.
package main

import (
	"errors"
	"math/big"

	"eigenshift/abi"
	"eigenshift/avs"
	"eigenshift/chain"
	"eigenshift/chainevents"
	"eigenshift/chains"
	"eigenshift/source"
)

const schema = "(uint64 chainId, address vault, uint64 blockNumber, bytes32 txHash, uint32 logIndex) -> " +
	"(uint256 assets, uint64 events, uint64 time, uint64 anchor)"

type Deposit struct {
	ChainID  uint64
	Vault    avs.Address
	Block    uint64
	TxHash   avs.Hash
	LogIndex uint32
}

type Report struct {
	Assets *big.Int
	Events uint64
	Time   uint64
	Anchor uint64
}

type Plugin struct {
	avs.Defaults[Deposit, Report]
}

func init() {
	avs.Register(Plugin{})
	source.Register(Plugin{})
	chainevents.Register(Plugin{})
}

func main() {}

func (Plugin) Describe() avs.Descriptor {
	return avs.Descriptor{Name: "deposits", Version: "0.1.0", Schema: schema}
}

func (Plugin) OnChainEvent(_ avs.Service, _ avs.BlockID, chainID uint64, event avs.Log) (source.Plan[Deposit], error) {
	if new(big.Int).SetBytes(event.Data).Sign() == 0 {
		return source.Ignore[Deposit]("nothing was deposited"), nil
	}
	return source.Create(Deposit{chainID, event.Address, event.Block.Number, event.TxHash, event.Index}), nil
}

func (Plugin) EventFilters(avs.Service) []source.Filter { return nil }

func (Plugin) OnTrigger(avs.Service, avs.BlockID, source.Trigger) (source.Plan[Deposit], error) {
	return source.Ignore[Deposit]("only deposits create tasks"), nil
}

func (Plugin) Respond(task avs.Task[Deposit]) ([]Report, error) {
	deposit := task.Request
	header, err := chains.HeaderAt(deposit.ChainID, deposit.Block)
	if err != nil {
		return nil, err
	}
	anchor, err := chains.Anchor(deposit.ChainID)
	if err != nil {
		return nil, err
	}
	found, err := chains.Logs(deposit.ChainID, deposit.Vault, nil, deposit.Block, deposit.Block)
	if err != nil {
		return nil, err
	}
	assets, err := totalAssets(deposit)
	if err != nil {
		return nil, err
	}
	return []Report{{assets, uint64(len(found)), uint64(header.Time.Unix()), anchor.Block.Number}}, nil
}

func totalAssets(deposit Deposit) (*big.Int, error) {
	calldata, err := abi.EncodeCall("totalAssets()")
	if err != nil {
		return nil, err
	}
	returned, err := chains.Call(deposit.ChainID, deposit.Vault, calldata)
	var reverted *chain.RevertError
	if errors.As(err, &reverted) {
		return nil, avs.InvalidTask("the contract is not a vault")
	}
	return new(big.Int).SetBytes(returned), err
}

func (Plugin) Digest(task avs.Task[Deposit], report Report) avs.Hash {
	return avs.Keccak256(abi.MustEncode(task.Request, report))
}
