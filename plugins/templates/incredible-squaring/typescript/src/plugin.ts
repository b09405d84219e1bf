import { InvalidTask, Rejection, abi, plugin } from 'eigenshift';

export default plugin({
  request: abi.struct({ numberToBeSquared: abi.uint(256) }),
  response: abi.struct({ taskIndex: abi.uint(32), numberSquared: abi.uint(256) }),
  // Operators sign the response together with its task.
  digest: 'task',

  // Does the AVS's work. All operators must get the same result.
  respond(task) {
    const number = task.request.numberToBeSquared;
    const numberSquared = number * number;
    if (numberSquared >> 256n) throw new InvalidTask(`the square of ${number} exceeds uint256`);
    return [{ taskIndex: task.index, numberSquared }];
  },

  // The response may come from a malicious operator.
  check(task, { taskIndex }) {
    if (taskIndex !== task.index) throw new Rejection('wrong-task', `the response is for task ${taskIndex}`);
  },
});
