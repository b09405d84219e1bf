// The fields of the node's replies that the page reads; docs/reference/openapi describes them. Only the type checker reads this file.

export type Hex = string;
export type Party = "team" | "this-operator" | "other-operators" | "nobody";
export type Progress = "idle" | "answering" | "degraded" | "stalled";
/** A colour with a meaning. Only finished or healthy things are `good`. */
export type Tone = "good" | "warn" | "bad" | "busy" | "quiet";

export interface Diagnosis {
  cause: string;
  party: Party;
  title: string;
  detail: string;
  next_step: string;
  nodes: number[];
  is_confirmed: boolean;
}

export interface DiagnosisGroup {
  diagnosis: Diagnosis;
  count: number;
  oldest: string | null;
  oldest_age_seconds: number;
}

export interface Headline {
  progress: Progress;
  text: string;
  stuck: number;
  last_answer_seconds_ago: number | null;
}

export interface Member {
  node: number;
  operator: Hex;
  stake_percent: number | null;
  trouble: string | null;
  silent_ms: number | null;
  release: string | null;
}

export interface Readiness {
  state: "ready" | "waiting" | "refused" | "down" | "unreported";
  why?: string;
}

export interface ReadyStake {
  quorum: number;
  ready_percent: number;
  needed_percent: number;
  needed_if_all_up_percent: number | null;
}

export interface ProposedBundle {
  digest: Hex;
  ready: number[];
  stakes: ReadyStake[];
  members: Record<string, Readiness>;
}

export interface Shadow {
  tasks: number;
  differences: number;
  compared: number;
  different: number;
  example: string | null;
}

export interface Bundles {
  active: Hex;
  active_ms: number | null;
  active_why: string | null;
  active_tasks: number;
  names: Record<Hex, string>;
  allows_rollback?: boolean;
  activations: number;
  former: Hex[];
  rolled_back: Hex[];
  proposed: ProposedBundle[];
  unapproved: Hex[];
  shadows: Record<Hex, Shadow>;
  no_answers: Record<string, string>;
  disagreements: Record<string, number>;
  left_behind: Record<string, Readiness>;
}

export interface ProposedSettings {
  digest: Hex;
  changes: string[];
  approved_by: number[];
  voters_missing: number;
  waits: string | null;
}

export interface Endpoint {
  url: string;
  out: string | null;
  behind_seconds: number | null;
  refuses: Record<string, string>;
}

export interface StateProof {
  root: Hex;
  key: Hex;
  value: Hex;
  proof: Hex[];
  decoded_key?: string;
  decoded_value?: string;
}

export interface StateStatus {
  root: Hex;
  blocks_behind: number;
  keys: number | null;
  bytes: number | null;
  max_bytes: number;
  disk_bytes: number;
  holders: number[];
  problem: string | null;
}

export interface Tally {
  contract: Hex;
  block: number;
  asked: number;
  answered: number;
  open: number;
  expired: number;
  unchecked: number;
  oldest_open_time: number | null;
  missed: { cause: string; count: number; indexes: [number, number][] }[];
  error: string | null;
}

export interface Status {
  node: number;
  leader: number | null;
  members: Member[];
  settings: { trial: { tasks: number } } | null;
  terms?: { warnings: string[] };
  proposed_settings: ProposedSettings[];
  bundles: Bundles;
  questions: {
    open: number;
    oldest_age_seconds: number | null;
    unreadable_block: number | null;
    is_intake_paused: boolean;
    headline: Headline;
    groups: DiagnosisGroup[];
  };
  tally: Tally[];
  chain_time: number;
  head: { number: number };
  head_age_ms: number;
  endpoints: Endpoint[];
  state?: StateStatus;
}

export interface Service {
  id: string;
  status: "Up" | "Down" | "Initializing";
  description: string;
}

export interface QuestionRow {
  id: string;
  kind: "event" | "source-event" | "slot" | "request";
  tx: Hex | null;
  task: number | null;
  state: "open" | "answered" | "closed";
  ending: string | null;
  age_seconds: number | null;
  failed_attempts: number;
  bundle: Hex | null;
  version: string | null;
  latency_ms: number | null;
  answer_tx: Hex | null;
  request?: string;
  result?: string;
  diagnosis: Diagnosis | null;
}

export interface QuestionPage {
  rows: QuestionRow[];
  total: number;
}

export interface Attempt {
  number: number;
  bundle: Hex;
  version: string | null;
  aggregator: number;
  ended_at_ms: number;
  outcome: string;
  is_certified: boolean;
  is_delayed: boolean;
  detail: string | null;
}

export interface Certificate {
  key: Hex;
  digest: Hex;
  payload: Hex;
}

export interface SignedResponse extends Certificate {
  size: number;
}

export interface OperatorOutcome {
  node: number | null;
  operator: Hex;
  stake_percent: number | null;
  state: "certified" | "signed" | "missing" | "unknown";
  cause: string | null;
  detail: string | null;
  responses: SignedResponse[];
  decoded_responses?: string[];
}

export interface Story {
  question: QuestionRow;
  reference_block: { number: number } | null;
  request: Hex | null;
  is_running: boolean;
  attempts: Attempt[];
  operators: OperatorOutcome[];
  certificates: Certificate[];
  decoded_request?: string;
  decoded_results?: string[];
}

export interface Explanation {
  story: Story | null;
  others: QuestionRow[];
}

export interface Task {
  times: { age_ms: number; retried_ms?: number; certified_ms: number | null; sent_ms: number | null; ended_ms: number | null } | null;
}

export interface Observation {
  node: number;
  value: Hex;
}

export interface HistoryPoint {
  at_ms: number;
  answers: number;
  failures: number;
  latency_ms: number | null;
  max_latency_ms: number | null;
  backlog: number;
}

export interface History {
  step_ms: number;
  from_ms: number;
  to_ms: number;
  points: HistoryPoint[];
  activations: { at_ms: number; bundle: Hex; version: string | null }[];
}

export interface Usage {
  rpc_requests: number;
  cpu_ms: number;
  memory_bytes: number;
  disk_bytes: number;
}

export interface TokenReward {
  token: Hex;
  amount: string;
  decimals: number | null;
}

export interface OverviewRow extends Usage {
  avs: string;
  phase: "starting" | "running" | "stopping" | "paused" | "failed";
  failure: { code: string; message: string } | null;
  headline: Headline | null;
  diagnosis: Diagnosis | null;
  problems: string[];
  open_questions: number;
  tasks: number;
  tasks_signed: number;
  pending_approvals: number;
  gas_paid_wei: string;
  gas_refunded_wei: string;
  margin: string | null;
  rewards_submitted: { until_block: number; tokens: TokenReward[] } | null;
  sender: Hex | null;
  balance_wei: string | null;
  days_left: number | null;
  max_memory_bytes: number | null;
  limits_reached?: string[];
  since_ms: number;
}

export interface Overview {
  avss: OverviewRow[];
  shared: Usage;
  total: number;
  next: string | null;
  public_url: string | null;
}
