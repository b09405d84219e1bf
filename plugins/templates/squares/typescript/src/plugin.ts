import { InvalidTask, onchain } from 'eigenshift';
import { contract } from './bindings.js';

export default onchain(contract, {
  // Answers a question of the contract. All operators must get the same result.
  respond({ number }) {
    const square = number * number;
    if (square >> 256n) throw new InvalidTask(`the square of ${number} exceeds uint256`);
    return { square };
  },
});
