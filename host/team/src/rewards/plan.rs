//! The plan file. Its bytes are hashed into the submission, so any change to them needs a new format number.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use eigenshift_env::files::{FileError, file_error, file_io_error, read_text};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_types::{Address, B256, TableRegistry, keccak256};
use serde::{Deserialize, Serialize};

use super::day::Day;
use super::error::RewardsError;
use super::participation::Participation;
use super::shares::{self, Roster, Segment, Weighting};
use super::units::Units;

const FORMAT: u32 = 1;
const MAX_DAYS: usize = 366;
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// Every input of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Terms {
    pub chain_id: u64,
    /// The chain where operators register, and where the token is paid.
    pub source_chain_id: u64,
    pub operator_set: TableRegistry,
    pub strategies: BTreeSet<Address>,
    pub checker: Address,
    pub service_manager: Address,
    pub rewards_coordinator: Address,
    pub from: Day,
    /// The last day, included.
    pub to: Day,
    pub token: Address,
    pub base_units: Units,
    pub by: Weighting,
    pub exclude: BTreeSet<Address>,
}

impl Terms {
    pub(super) fn check(&self, decimals: u8) -> Result<(), RewardsError> {
        if !(1..=MAX_DAYS).contains(&self.from.through(self.to).count()) {
            return Err(RewardsError::Period { from: self.from, to: self.to, max: MAX_DAYS });
        }
        if self.base_units.is_payable() { Ok(()) } else { Err(RewardsError::Amount { decimals }) }
    }
}

/// One operator's totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Earner {
    pub days: u32,
    /// For the operator and its stakers together.
    pub base_units: Units,
    pub participation: Participation,
}

/// A computed plan. It is never read from a file: see [`PlanFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    format: u32,
    pub terms: Terms,
    /// The token's decimals.
    pub decimals: u8,
    pub operators: BTreeMap<Address, Earner>,
    pub segments: Vec<Segment>,
}

impl Plan {
    pub(super) fn new(
        terms: Terms,
        decimals: u8,
        mut rosters: Vec<Roster>,
        participation: &BTreeMap<Address, Participation>,
    ) -> Result<Self, RewardsError> {
        for operator in &terms.exclude {
            if !rosters.iter().any(|roster| roster.stakes.contains_key(operator)) {
                return Err(RewardsError::UnknownExclusion { operator: *operator });
            }
        }
        let mut operators: BTreeMap<Address, Earner> = BTreeMap::new();
        for roster in &mut rosters {
            roster.stakes.retain(|operator, _| !terms.exclude.contains(operator));
            for operator in roster.stakes.keys() {
                let earner = operators.entry(*operator).or_default();
                earner.days += 1;
                earner.participation = participation.get(operator).copied().unwrap_or_default();
            }
        }
        let segments = shares::divide(&rosters, terms.base_units, terms.by);
        if segments.is_empty() {
            return Err(RewardsError::NobodyEarned);
        }
        for (operator, amount) in segments.iter().flat_map(|segment| &segment.amounts) {
            operators.entry(*operator).or_default().base_units.0 += amount.0;
        }
        Ok(Self { format: FORMAT, terms, decimals, operators, segments })
    }

    /// Returns the content of the plan's file.
    #[must_use]
    pub fn text(&self) -> String {
        // Serializing cannot fail: every map's keys are text.
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    /// Returns keccak256 of [`Plan::text`].
    #[must_use]
    pub fn hash(&self) -> B256 {
        keccak256(self.text())
    }

    /// Returns the description of each of the plan's submissions.
    #[must_use]
    pub fn description(&self) -> String {
        format!("EigenShift plan {}", self.hash())
    }

    /// Refuses to replace anything but a plan, so that a mistyped path cannot destroy a key.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        if path.exists() && PlanFile::read(path).is_err() {
            return Err(file_error(path, "it exists, and is not a plan: choose another file with --out"));
        }
        rewrite(path, self.text().as_bytes(), Access::Default).map_err(|error| file_io_error(path, &error))
    }
}

/// A plan file that is not verified yet. Only its terms are parsed; the rest is compared with their recomputation.
#[derive(Clone, Debug)]
pub struct PlanFile {
    pub(super) terms: Terms,
    text: String,
}

impl PlanFile {
    pub fn read(path: &Path) -> Result<Self, FileError> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        #[derive(Deserialize)]
        struct Inputs {
            terms: Terms,
        }
        // Git and mail programs may convert line endings.
        let text = read_text(path, MAX_FILE_BYTES)?.replace("\r\n", "\n");
        // The parser's message could quote a file that holds a key.
        let invalid = |error: serde_json::Error| {
            let line = error.line();
            file_error(path, format!("invalid plan at line {line}: pass a file from `eigenshift team rewards plan`"))
        };
        let Version { format } = serde_json::from_str(&text).map_err(invalid)?;
        if format != FORMAT {
            return Err(file_error(path, format!("the plan has the unknown format {format}: upgrade EigenShift")));
        }
        let Inputs { terms } = serde_json::from_str(&text).map_err(invalid)?;
        Ok(Self { terms, text })
    }

    pub(super) fn compare(&self, plan: &Plan) -> Result<(), RewardsError> {
        let text = plan.text();
        if text == self.text {
            return Ok(());
        }
        let same = text.lines().zip(self.text.lines()).take_while(|(expected, found)| expected == found).count();
        Err(RewardsError::Mismatch { line: same + 1, expected: text.lines().nth(same).unwrap_or("").trim().to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::U256;

    use super::*;

    const BUSY: Address = Address::repeat_byte(0xaa);
    const ABSENT: Address = Address::repeat_byte(0xbb);

    fn terms() -> Terms {
        let address = Address::repeat_byte;
        Terms {
            chain_id: 8453,
            source_chain_id: 1,
            operator_set: TableRegistry { registry: address(1), verifier: address(2), avs: address(3), id: 0 },
            strategies: BTreeSet::from([address(4)]),
            checker: address(5),
            service_manager: address(6),
            rewards_coordinator: address(7),
            from: "2026-01-01".parse().unwrap(),
            to: "2026-01-02".parse().unwrap(),
            token: address(8),
            base_units: Units(1000),
            by: Weighting::Stake,
            exclude: BTreeSet::new(),
        }
    }

    fn plan(terms: Terms) -> Result<Plan, RewardsError> {
        let stakes = BTreeMap::from([(ABSENT, U256::from(5)), (BUSY, U256::from(5))]);
        let rosters = terms.from.through(terms.to).map(|day| Roster { day, stakes: stakes.clone() }).collect();
        let of_nine = |signed| Participation { signed, certificates: 9 };
        Plan::new(terms, 6, rosters, &BTreeMap::from([(BUSY, of_nine(9)), (ABSENT, of_nine(0))]))
    }

    fn excluding(operators: &[Address]) -> Result<Plan, RewardsError> {
        plan(Terms { exclude: operators.iter().copied().collect(), ..terms() })
    }

    eigenshift_testing::test_each_release!(V0_4.., the_terms_of_a_frozen_plan_give_the_same_bytes);

    /// In a frozen plan, all operators have equal stakes on all days.
    fn the_terms_of_a_frozen_plan_give_the_same_bytes(release: eigenshift_testing::releases::Release) {
        let file = PlanFile::read(&release.frozen().join("team/plan.json")).unwrap();
        let json: serde_json::Value = serde_json::from_str(&file.text).unwrap();
        let earners = json["operators"].as_object().unwrap().iter().map(|(operator, earner)| {
            let count = |key: &str| serde_json::from_value(earner["participation"][key].clone()).unwrap();
            (operator.parse().unwrap(), Participation { signed: count("signed"), certificates: count("certificates") })
        });
        let participation: BTreeMap<Address, Participation> = earners.collect();
        let stakes: BTreeMap<Address, U256> = participation.keys().map(|operator| (*operator, U256::ONE)).collect();
        let terms = file.terms.clone();
        let rosters = terms.from.through(terms.to).map(|day| Roster { day, stakes: stakes.clone() }).collect();
        file.compare(&Plan::new(terms, 18, rosters, &participation).unwrap()).unwrap();
    }

    #[test]
    fn an_operator_that_is_absent_from_every_certificate_is_paid_in_full() {
        let participation = Participation { signed: 0, certificates: 9 };
        assert_eq!(
            plan(terms()).unwrap().operators[&ABSENT],
            Earner { days: 2, base_units: Units(500), participation }
        );
    }

    #[test]
    fn an_excluded_operators_share_goes_to_the_others() {
        assert_eq!(excluding(&[ABSENT]).unwrap().segments[0].amounts, BTreeMap::from([(BUSY, Units(1000))]));
        assert_eq!(excluding(&[ABSENT, BUSY]).unwrap_err().code(), "rewards-nobody-earned");
        assert_eq!(excluding(&[Address::ZERO]).unwrap_err().code(), "rewards-unknown-exclusion");
    }

    #[test]
    fn format_1_keeps_its_bytes() {
        assert_eq!(plan(terms()).unwrap().text(), include_str!("format-1.json"));
    }

    #[test]
    fn a_file_matches_its_plan_until_more_than_line_endings_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("plan.json");
        let plan = plan(terms()).unwrap();
        let compare = |text: String| {
            std::fs::write(&path, text).unwrap();
            let file = PlanFile::read(&path).unwrap();
            assert_eq!(file.terms, plan.terms);
            file.compare(&plan).map_err(|error| error.code())
        };
        assert_eq!(compare(plan.text().replace('\n', "\r\n")), Ok(()));
        assert_eq!(compare(plan.text().replace("\"500\"", "\"501\"")), Err("rewards-mismatch"));
        assert_eq!(compare(plan.text() + " "), Err("rewards-mismatch"));
    }

    #[test]
    fn a_plan_replaces_only_a_plan() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("owner.key");
        let plan = plan(terms()).unwrap();
        plan.write(&path).unwrap();
        plan.write(&path).unwrap();
        std::fs::write(&path, "\"secret\"").unwrap();
        assert!(plan.write(&path).is_err());
        assert!(!PlanFile::read(&path).unwrap_err().to_string().contains("secret"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "\"secret\"");
    }
}
