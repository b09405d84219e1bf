// Reports the state of a vault on a source chain after each deposit.

import { ChainError, InvalidTask, abi, keccak256, plugin, sourceChain } from 'eigenshift';

const Deposit = abi.struct({
  chainId: abi.uint(64),
  vault: abi.address,
  blockNumber: abi.uint(64),
  txHash: abi.fixedBytes(32),
  logIndex: abi.uint(32),
});
const Report = abi.struct({ assets: abi.uint(256), events: abi.uint(64), time: abi.uint(64), anchor: abi.uint(64) });
const Signed = abi.struct({ request: Deposit, response: Report });
const totalAssets = abi.call('totalAssets');

export default plugin({
  request: Deposit,
  response: Report,
  source: {
    onChainEvent(chainId, { address, block, data, transactionHash, logIndex }) {
      if (data.every((byte) => byte === 0)) return { ignore: 'nothing was deposited' };
      return { create: { chainId, vault: address, blockNumber: block.number, txHash: transactionHash, logIndex } };
    },
  },
  respond({ request: { chainId, vault, blockNumber } }) {
    const chain = sourceChain(chainId);
    const time = chain.header(blockNumber).timestamp;
    const anchor = chain.header().block.number;
    const events = BigInt(chain.logs(vault, [], blockNumber, blockNumber).length);
    try {
      return [{ assets: abi.uint(256).decode(chain.call(vault, totalAssets())), events, time, anchor }];
    } catch (error) {
      const reverted = error instanceof ChainError && error.kind === 'reverted';
      throw reverted ? new InvalidTask('the contract is not a vault') : error;
    }
  },
  digest: ({ request }, response) => keccak256(Signed.encode({ request, response })),
});
