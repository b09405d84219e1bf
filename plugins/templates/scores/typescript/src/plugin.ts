import { type Address, type StateMap, abi, sharedState, toBytes } from 'eigenshift';
import { contract } from './bindings.js';

export const AWARDED = abi.topic('Awarded(address,uint128)');
export const HALVED = abi.topic('Halved()');
/** The fields of `Awarded` that are not indexed. */
export const AWARDED_DATA = abi.parameters({ points: abi.uint(128) });

export default sharedState(contract, {
  key: abi.address,
  value: abi.uint(256),

  // Applies the contract's next events to the scores. All operators must get the same result.
  step(events, scores) {
    for (const { topics, data } of events) {
      if (topics[0] === AWARDED) {
        const account = abi.address.decode(toBytes(topics[1]));
        const { points } = AWARDED_DATA.decode(data);
        setScore(scores, account, (scores.get(account) ?? 0n) + points);
      } else if (topics[0] === HALVED) {
        for (const [account, score] of scores) setScore(scores, account, score / 2n);
      }
    }
  },
});

/** A score of 0 is not stored, so that it takes no capacity. */
function setScore(scores: StateMap<Address, bigint>, account: Address, score: bigint): void {
  if (score) scores.set(account, score);
  else scores.delete(account);
}
