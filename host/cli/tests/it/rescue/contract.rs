//! The judge of the rescue tests. It reads only the contract's events.

use std::collections::BTreeMap;

use alloy_primitives::{Address, U256, keccak256};
use eigenshift_chain::{Chain, LogFilter};

use crate::nodes::Workspace;
use crate::questions::{ask_squares, deploy_squares};

/// An instance of `Squares`, as its events before `next_block` describe it.
pub struct Contract {
    pub address: Address,
    /// The number in each unanswered question, by the question's index.
    pub open: BTreeMap<u32, U256>,
    asked: usize,
    next_block: u64,
}

impl Contract {
    pub async fn deploy(workspace: &Workspace) -> Self {
        Self { address: deploy_squares(workspace).await, open: BTreeMap::new(), asked: 0, next_block: 0 }
    }

    /// Asks `count` questions, and waits until they are mined. The last one has the number 1, which the bugs spare.
    pub async fn ask(&mut self, workspace: &Workspace, count: usize) {
        let total = self.asked + count;
        ask_squares(workspace, self.address, count).await;
        let are_mined = async || {
            self.count_open(workspace).await;
            (self.asked == total).then_some(())
        };
        workspace.until("the questions are mined", are_mined).await;
    }

    /// Reads the new events. Fails on a wrong answer, or a second answer to a question.
    pub async fn count_open(&mut self, workspace: &Workspace) -> usize {
        let to = workspace.chain.head().await.unwrap().block.number;
        if self.next_block <= to {
            let asked = keccak256("Asked(uint32,(uint32,uint32,uint256))");
            let topics0 = vec![asked, keccak256("Answered(uint32,uint256)")];
            let filter = LogFilter { address: self.address, topics0, from: self.next_block, to };
            for event in workspace.chain.logs(&filter).await.unwrap() {
                let index: u32 = U256::from_be_bytes(event.topics[1].0).to();
                let value = U256::from_be_slice(&event.data[event.data.len() - 32..]);
                if event.topics[0] == asked {
                    self.open.insert(index, value);
                    self.asked += 1;
                } else {
                    assert_eq!(self.open.remove(&index).map(|number| number * number), Some(value), "question {index}");
                }
            }
            self.next_block = to + 1;
        }
        self.open.len()
    }

    pub async fn until_at_most_open(&mut self, workspace: &Workspace, max: usize) {
        let what = format!("at most {max} of the questions {:?} are open", self.open.keys());
        workspace.until(&what, async || (self.count_open(workspace).await <= max).then_some(())).await;
    }
}
