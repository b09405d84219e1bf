//! Decide which call gets the next turn on a guest thread.

use std::collections::{BTreeMap, VecDeque};

use super::tenant::TenantId;

/// The kinds of calls that share a tenant's turns equally, however many calls each kind has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Short,
    /// Long calls that have used little CPU time.
    Light,
    /// Long calls that compute. If they took turns, they could all time out together.
    Heavy,
}

/// Jobs that are ready to run. Tenants are served round-robin, and so are the lanes of each tenant.
///
/// Invariant: no tenant and no lane is listed without a job.
pub(super) struct FairQueue<T> {
    turns: VecDeque<TenantId>,
    ready: BTreeMap<TenantId, VecDeque<(Lane, VecDeque<T>)>>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { turns: VecDeque::new(), ready: BTreeMap::new() }
    }
}

impl<T> FairQueue<T> {
    pub(super) fn push(&mut self, tenant: TenantId, lane: Lane, job: T) {
        let lanes = self.ready.entry(tenant).or_default();
        if lanes.is_empty() {
            self.turns.push_back(tenant);
        }
        match lanes.iter_mut().find(|(other, _)| *other == lane) {
            Some((_, jobs)) => jobs.push_back(job),
            None => lanes.push_back((lane, VecDeque::from([job]))),
        }
    }

    /// `take_heavy` chooses among the jobs of [`Lane::Heavy`]. The other lanes are first in, first out.
    pub(super) fn pop(&mut self, take_heavy: fn(&mut VecDeque<T>) -> Option<T>) -> Option<T> {
        let tenant = self.turns.pop_front()?;
        let lanes = self.ready.get_mut(&tenant)?;
        let (lane, mut jobs) = lanes.pop_front()?;
        let job = if lane == Lane::Heavy { take_heavy(&mut jobs) } else { jobs.pop_front() };
        if !jobs.is_empty() {
            lanes.push_back((lane, jobs));
        }
        if lanes.is_empty() {
            self.ready.remove(&tenant);
        } else {
            self.turns.push_back(tenant);
        }
        job
    }

    pub(super) fn into_jobs(self) -> impl Iterator<Item = T> {
        self.ready.into_values().flatten().flat_map(|(_, jobs)| jobs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_long_calls_delay_a_short_call_by_one_turn_for_each_lane() {
        let mut queue = FairQueue::default();
        for _ in 0..32 {
            queue.push(TenantId(1), Lane::Heavy, "heavy");
            queue.push(TenantId(1), Lane::Light, "light");
        }
        queue.push(TenantId(1), Lane::Short, "short");
        queue.push(TenantId(2), Lane::Short, "neighbour");
        let order: Vec<_> = std::iter::from_fn(|| queue.pop(VecDeque::pop_front)).collect();
        assert_eq!(order[..4], ["heavy", "neighbour", "light", "short"]);
        assert_eq!(order.len(), 66);
    }
}
