import { type Address, type StateMap, abi, sharedState } from 'eigenshift';
import { contract } from './bindings.js';

export const AWARDED = abi.event('Awarded', { account: abi.indexed(abi.address), points: abi.uint(128) });
export const HALVED = abi.event('Halved', {});

export default sharedState(contract, {
  key: abi.address,
  value: abi.uint(256),

  // Applies the contract's next events to the scores. All operators must get the same result.
  step(events, scores) {
    for (const event of events) {
      const award = AWARDED.decode(event);
      if (award) {
        setScore(scores, award.account, (scores.get(award.account) ?? 0n) + award.points);
      } else if (HALVED.decode(event)) {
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
