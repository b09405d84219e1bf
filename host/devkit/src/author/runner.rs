//! Run recorded tasks and measure them.
//!
//! All tasks run once, and then a second time in reverse order. Both runs use the same key-value store, and the same plugin instances if
//! the plugin reuses them. So a response that depends on other tasks, time or randomness usually differs between the two runs.

mod event;
mod fold;
mod mistakes;
mod question;
mod results;
mod retries;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_build::cache_folder;
use eigenshift_chain::Chain;
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error};
use eigenshift_plugin::egress::Policy;
use eigenshift_plugin::{
    Answers, ChainReader, Compiler, Grants, Host, HostOptions, HttpPolicy, Import, KeyValueStore, Manifest, Plugin,
    Roots, TenantOptions, compile,
};
use eigenshift_state::Map;
use eigenshift_types::logic::{CallError, Observation, PeerResponse, ProcessError, Question, Signable, Task};
use eigenshift_types::{B256, Bytes, OperatorId};
use tempfile::TempDir;

use self::question::Asked;
pub use self::results::{Answer, Run, RunPair, Step, TestedVersion};
use super::chain::{LiveSources, RecordedChain};
use super::contract::Contract;
use super::contract::test_chain::TestChain;
use super::error::AuthorError;
use super::event::Submission;
use super::gas::GasRules;
use super::hosts::RecordedHosts;
use super::observers;
use super::project::{Project, ProjectBundle};
use super::schema::Schema;
use super::sources::SourceLocator;
use super::tasks::{QuestionCall, RECORDED, RecordedTask, Response, TaskResult, Tasks};

const STORE_CACHE_BYTES: usize = 1024 * 1024;
/// Maximum number of queued store operations.
const STORE_QUEUE_CAPACITY: usize = 64;

/// Error code for a plugin that signs a response, but rejects the same response when another operator sends it.
const NOT_COUNTED_CODE: &str = "own-answer-not-counted";

/// Error code for a plugin that gives no response when one operator sends garbage.
const STOPPED_BY_BYZANTINE_CODE: &str = "stopped-by-one-liar";

/// Error code for an observation in `tasks.toml` that no node would accept.
const OBSERVATION_TOO_LONG_CODE: &str = "observation-too-long";

/// Error code for a plugin whose transaction no node would send.
const TRANSACTION_REFUSED_CODE: &str = "transaction-refused";

/// Error code for a question that cannot be asked, or whose event the plugin does not select.
const QUESTION_FAILED_CODE: &str = "question-failed";

/// Error code for a response that does not become the contract's answer.
const ANSWER_REFUSED_CODE: &str = "answer-refused";

/// Error code for a step whose map is not that of `--map`.
const MAP_MISMATCH_CODE: &str = "map-mismatch";

/// The codes that fail a test, and are never recorded.
const FAILURE_CODES: [&str; 7] = [
    MAP_MISMATCH_CODE,
    NOT_COUNTED_CODE,
    STOPPED_BY_BYZANTINE_CODE,
    OBSERVATION_TOO_LONG_CODE,
    TRANSACTION_REFUSED_CODE,
    QUESTION_FAILED_CODE,
    ANSWER_REFUSED_CODE,
];

/// Error code for an event from which the plugin creates no task. This is a result, and can be recorded.
const NO_TASK_CODE: &str = "event-creates-no-task";

/// Starts a plugin host with a node's limits. Keeps compiled plugins in the user's cache folder for the next time.
pub fn host(env: &Env) -> Result<Host, AuthorError> {
    let compiler = Compiler::this_executable([compile::CHILD.into()]).map_err(AuthorError::OwnPath)?;
    let cache_dir = cache_folder().map(|folder| folder.join("compiled"));
    Ok(Host::new(HostOptions { cache_dir, compiler, ..HostOptions::default() }, env)?)
}

/// Runs one task, and measures each call of the plugin.
struct Runner<'a> {
    env: &'a Env,
    plugin: &'a Plugin,
    schema: &'a Schema,
    recorded: &'a RecordedTask,
    hosts: &'a RecordedHosts,
    map: Option<&'a Arc<Map>>,
    fuel: u64,
    wall: Duration,
    steps: Vec<Step>,
    submission: Option<Submission>,
    answer: Option<Answer>,
}

impl Runner<'_> {
    async fn call<T>(&mut self, call: impl Future<Output = T>) -> T {
        let before = self.plugin.totals().fuel;
        let begun = self.env.clock.monotonic();
        let result = call.await;
        self.fuel = self.fuel.max(self.plugin.totals().fuel - before);
        self.wall = self.wall.max(self.env.clock.monotonic().saturating_sub(begun));
        result
    }

    /// Notes a step of a task with an event.
    fn step(&mut self, name: &'static str, outcome: String) {
        if self.recorded.has_event() {
            self.steps.push(Step { name, outcome });
        }
    }

    async fn respond_once(&mut self, task: &Task, chain: Arc<dyn ChainReader>) -> Result<Vec<Signable>, ProcessError> {
        let plugin = self.plugin;
        let Some(settings) = plugin.observe_settings() else {
            let answers = match &plugin.manifest().state {
                Some(table) => vec![self.fold(task, table, &*chain).await?],
                None => self.call(plugin.on_task_request(task, chain)).await?,
            };
            return self.signable_responses(task, &answers).await;
        };
        let max_bytes = settings.max_bytes as usize;
        let honest = observers::honest(self.values(task, chain, max_bytes).await?);
        let responses = self.combine_responses(task, &honest).await?;
        for value in observers::garbage(&honest, max_bytes) {
            for seen in observers::with_byzantine(&honest, &value) {
                let why = match self.combine_responses(task, &seen).await {
                    Ok(left) if left.len() >= responses.len() => continue,
                    Ok(left) => format!("only {} of {} responses are left", left.len(), responses.len()),
                    Err(error) => error.to_string(),
                };
                let value = Schema::format_observation(&value);
                let message = format!("one more operator sends {value}: {why}; let `combine` skip or outvote it");
                return Err(ProcessError::Rejected { code: STOPPED_BY_BYZANTINE_CODE.to_owned(), message });
            }
        }
        Ok(responses)
    }

    /// Returns the observations of the honest operators.
    async fn values(
        &mut self,
        task: &Task,
        chain: Arc<dyn ChainReader>,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, ProcessError> {
        let plugin = self.plugin;
        let recorded = self.recorded;
        if recorded.observations.iter().any(|value| value.len() > max_bytes) {
            let message =
                format!("an observation has more than {max_bytes} bytes: raise observe.max-bytes in avs.toml");
            return Err(ProcessError::Rejected { code: OBSERVATION_TOO_LONG_CODE.to_owned(), message });
        }
        if !recorded.observations.is_empty() {
            return Ok(recorded.observations.clone());
        }
        let Task { request, service, reference_block, reference_time, .. } = task.clone();
        let question = Question { request, service, reference_block, reference_time };
        let value = self.call(plugin.observe(&question, chain)).await?;
        self.step("observe", Schema::format_observation(&value));
        Ok(vec![value; observers::DEFAULT_OBSERVERS])
    }

    async fn combine_responses(&mut self, task: &Task, seen: &[Observation]) -> Result<Vec<Signable>, ProcessError> {
        let plugin = self.plugin;
        let answers = self.call(plugin.combine(task, seen)).await?;
        self.signable_responses(task, &answers).await
    }

    async fn signable_responses(&mut self, task: &Task, answers: &[Bytes]) -> Result<Vec<Signable>, ProcessError> {
        let plugin = self.plugin;
        let items = self.call(plugin.on_submit_task_to_leader(task, answers)).await?;
        for item in &items {
            self.check_counted(task, item).await?;
        }
        Ok(items)
    }

    /// Passes the response to the plugin as if this node were the aggregator and another operator had sent it. The plugin must accept it
    /// with the same response key and digest that it signed.
    async fn check_counted(&mut self, task: &Task, item: &Signable) -> Result<(), ProcessError> {
        let plugin = self.plugin;
        let response = PeerResponse {
            operator_id: OperatorId(B256::repeat_byte(1)),
            payload: item.payload.clone(),
            extension: item.extension.clone(),
        };
        let key = self.call(plugin.on_leader_process_task_response(task, &response)).await?;
        if (key.task_index, &key.key, key.digest) == (task.index, &item.key, item.digest) {
            return Ok(());
        }
        Err(ProcessError::Rejected {
            code: NOT_COUNTED_CODE.to_owned(),
            message: format!(
                "on-submit-task-to-leader signs key {}, digest {}; on-leader-process-task-response counts it for task {}, key {}, digest {}",
                item.key, item.digest, key.task_index, key.key, key.digest
            ),
        })
    }
}

/// Whether a call can find data that an earlier one has left.
fn has_state(manifest: &Manifest) -> bool {
    manifest.imports.contains(&Import::Keyvalue) || manifest.reuse_calls > 0
}

/// Whether the plugin itself returned this error. Otherwise it crashed, or the host did not finish the call.
const fn is_guest_error(error: &CallError) -> bool {
    use CallError::{Guest, InvalidTask, InvalidTrigger, NotApplicable, RetryAfter, Unavailable};
    matches!(error, RetryAfter(_) | NotApplicable(_) | InvalidTask(_) | InvalidTrigger(_) | Unavailable(_) | Guest(_))
}

/// Returns the result of a run, the message of its error, and whether that error is a crash.
fn outcome(responses: Result<Vec<Signable>, ProcessError>) -> (TaskResult, String, bool) {
    match responses {
        Ok(items) => (TaskResult::Responses(items.iter().map(Response::from).collect()), String::new(), false),
        Err(ProcessError::Rejected { code, message }) if code == NO_TASK_CODE => {
            (TaskResult::Refused(code), message, false)
        }
        Err(ProcessError::Rejected { code, message }) if FAILURE_CODES.contains(&code.as_str()) => {
            (TaskResult::Refused(code), message, true)
        }
        // The plugin rejected its own response. Its error code is meant for other operators' responses, so it goes into the message
        // instead.
        Err(ProcessError::Rejected { code, message }) => {
            (TaskResult::Refused(NOT_COUNTED_CODE.to_owned()), format!("{code}: {message}"), true)
        }
        Err(ProcessError::Call(error)) => {
            (TaskResult::Refused(error.code().to_owned()), error.to_string(), !is_guest_error(&error))
        }
    }
}

/// Creates an empty key-value store in `folder`, if the plugin uses one.
pub async fn store(env: &Env, manifest: &Manifest, folder: &Path) -> Result<Option<KeyValueStore>, FileError> {
    if !manifest.imports.contains(&Import::Keyvalue) {
        return Ok(None);
    }
    let path = folder.join(format!("{}.redb", hex::encode(env.random_32())));
    let pool = env.threads.pool("keyvalue", 1, STORE_QUEUE_CAPACITY).map_err(|error| file_error(&path, error))?;
    let env = env.clone();
    let own = pool.clone();
    let store_path = path.clone();
    let opened = pool.run(move || KeyValueStore::open(&env, &store_path, own, STORE_CACHE_BYTES)).await;
    opened.map_err(|error| file_error(&path, error))?.map(Some).map_err(|error| file_error(&path, error))
}

/// The chain and HTTP sources that serve a plugin's reads.
pub struct DataSources {
    /// Serves chain reads that are not recorded.
    pub chain: Option<Arc<dyn Chain>>,
    pub source_chains: LiveSources,
    pub hosts: Arc<RecordedHosts>,
    /// Present if there are questions.
    pub contract: Option<Arc<Contract>>,
    /// The shared map of `--map`.
    pub map: Option<Arc<Map>>,
}

/// A loaded plugin with its own key-value store.
pub struct LoadedVersion {
    env: Env,
    pub plugin: Plugin,
    schema: Schema,
    sources: DataSources,
    gas: GasRules,
    _store_folder: TempDir,
}

impl LoadedVersion {
    /// Loads a plugin with the configuration and the secrets of `tasks`.
    pub async fn load(
        env: &Env,
        host: &Host,
        project: &Project,
        ProjectBundle { bundle, manifest }: &ProjectBundle,
        tasks: &Tasks,
        sources: DataSources,
    ) -> Result<Self, AuthorError> {
        tasks.secrets.require(manifest)?;
        let folder = tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?;
        let answers = Arc::clone(&sources.hosts) as Arc<dyn Answers>;
        let is_online = sources.hosts.is_online && manifest.imports.contains(&Import::Http);
        let roots = is_online.then(|| Roots::for_plugin(RECORDED)).flatten();
        let tenant = host.tenant_with(TenantOptions {
            keyvalue: store(env, manifest, folder.path()).await?,
            secrets: tasks.secrets.for_host(),
            http: HttpPolicy {
                answers: Some(answers),
                addresses: Policy::this_machine(),
                roots,
                ..HttpPolicy::default()
            },
            sources: SourceLocator::of(project),
        });
        let grants = Grants { config: tasks.config.clone(), ..Grants::for_author(manifest) };
        let plugin = host.load_for(&tenant, bundle.clone(), &grants).await;
        let plugin = plugin.map_err(|error| AuthorError::Refused { path: project.component.clone(), error })?;
        let names = sources.contract.as_deref().map(Contract::request_names).unwrap_or_default();
        let schema = Schema::of(&plugin.descriptor().schema).with_request_names(names);
        Ok(Self { env: env.clone(), plugin, schema, sources, gas: GasRules::of(project), _store_folder: folder })
    }

    /// Encodes the requests that the file has as field values.
    pub async fn encode_requests(&self, tasks: &mut Tasks) {
        let unreadable = TaskResult::Refused(CallError::InvalidTask(String::new()).code().to_owned());
        for task in &mut tasks.tasks {
            task.encode(&self.schema);
            if let Some(request) = task.reencode_request(&self.schema)
                && self.run(task).await.result == unreadable
            {
                task.set_encoded(request);
            }
        }
    }

    /// Runs a task once.
    pub async fn run(&self, recorded: &RecordedTask) -> Run {
        if let (Some(call), Some(contract)) = (&recorded.question, &self.sources.contract) {
            return self.run_question(recorded, call, contract).await;
        }
        let (mut runner, chain) = self.begin(recorded);
        let chain = Arc::new(chain);
        let reader = Arc::clone(&chain) as Arc<dyn ChainReader>;
        let responses = match recorded.event_log() {
            Some((log, source)) => runner.answer_event(log, source, reader).await,
            None => runner.responses(&recorded.task, reader).await,
        };
        self.finish(runner, &chain, responses)
    }

    #[eigenshift_env::boxed]
    async fn run_question(&self, recorded: &RecordedTask, call: &QuestionCall, contract: &Contract) -> Run {
        let has_steps = self.plugin.manifest().state.is_some();
        let (test, mined) = match TestChain::ask(&self.env, contract, call, recorded.task.reference_time, has_steps)
            .await
        {
            Ok(asked) => asked,
            Err(error) => {
                let (runner, chain) = self.begin(recorded);
                let code = QUESTION_FAILED_CODE.to_owned();
                return self.finish(runner, &chain, Err(ProcessError::Rejected { code, message: error.to_string() }));
            }
        };
        let located = test.locate(recorded, &mined);
        let (mut runner, chain) = self.begin(&located);
        let chain = Arc::new(chain.with_test_chain(Arc::new(test.chain.clone())));
        let reader = Arc::clone(&chain) as Arc<dyn ChainReader>;
        let asked = Asked { test: &test, abi: contract.abi(), mined: &mined, reader, gas: self.gas };
        let mut responses = runner.answer_question(&asked).await;
        // A step's digest covers a block hash, which changes whenever the contract is compiled differently.
        for item in responses.iter_mut().flatten().filter(|_| has_steps) {
            item.digest = B256::ZERO;
        }
        let mut run = self.finish(runner, &chain, responses);
        for entry in &mut run.missed {
            *entry = entry.replacen("[[task.call]]", "[[task.read]]", 1).replacen("[[task.", "[[question.", 1);
        }
        run
    }

    fn begin<'a>(&'a self, recorded: &'a RecordedTask) -> (Runner<'a>, RecordedChain) {
        let Self { env, plugin, schema, sources, .. } = self;
        sources.hosts.begin(vec![Arc::clone(&recorded.reads)]);
        plugin.take_memory_peak();
        let runner = Runner {
            env,
            plugin,
            schema,
            recorded,
            hosts: &sources.hosts,
            map: sources.map.as_ref(),
            fuel: 0,
            wall: Duration::ZERO,
            steps: Vec::new(),
            submission: None,
            answer: None,
        };
        (runner, recorded.chain(sources.chain.clone()).with_sources(sources.source_chains.clone()))
    }

    fn finish(&self, runner: Runner<'_>, chain: &RecordedChain, responses: Result<Vec<Signable>, ProcessError>) -> Run {
        let hosts = &self.sources.hosts;
        let (result, why, crashed) = outcome(responses);
        let Runner { fuel, wall, steps, submission, answer, .. } = runner;
        let missed = [chain.missed.take(), hosts.missed.take()].concat();
        let memory = self.plugin.take_memory_peak();
        let denied = hosts.denied.take();
        let lacks_reply = hosts.lacks_reply();
        Run { result, why, crashed, fuel, memory, wall, missed, denied, steps, submission, answer, lacks_reply }
    }

    /// Explains why some of the plugin's output is missing.
    fn warn_of_dropped_output(&self, lines: u64) {
        if lines == 0 {
            return;
        }
        if self.plugin.manifest().imports.contains(&Import::Log) {
            eprintln!("warning: some of the plugin's output is not shown: the number of lines per call is limited");
        } else {
            eprintln!("warning: the plugin's output is not shown: add \"log\" to `imports` in avs.toml");
        }
    }
}

/// Loads a plugin and replays each task twice.
#[eigenshift_env::boxed]
pub async fn test_version(
    env: &Env,
    host: &Host,
    project: &Project,
    bundle: ProjectBundle,
    tasks: &mut Tasks,
    contract: Option<Arc<Contract>>,
    map: Option<Arc<Map>>,
) -> Result<TestedVersion, AuthorError> {
    if tasks.tasks.is_empty() && bundle.manifest.golden.is_empty() {
        return Err(AuthorError::NoTasks(project.tasks.clone()));
    }
    let hosts = Arc::new(RecordedHosts::new(&tasks.secrets, false));
    let sources = DataSources { chain: None, source_chains: LiveSources::new(), hosts, contract, map };
    let version = LoadedVersion::load(env, host, project, &bundle, tasks, sources).await?;
    let dropped_at_load = version.plugin.totals().log_lines_dropped;
    let manifest = bundle.manifest;
    for task in tasks.tasks.iter().filter(|task| !task.observations.is_empty() && manifest.observe.is_none()) {
        eprintln!("warning: task {:?}: `observations` have no effect: avs.toml has no [observe]", task.name);
    }
    version.encode_requests(tasks).await;
    // The golden tasks of `avs.toml` run only if no tasks are recorded.
    let golden = manifest.golden.iter().enumerate().filter(|_| tasks.tasks.is_empty());
    let golden: Vec<_> = golden.filter_map(|(number, golden)| RecordedTask::golden(number, golden)).collect();
    let recorded: Vec<&RecordedTask> = tasks.tasks.iter().chain(&golden).collect();
    let mut first = Vec::new();
    for task in &recorded {
        first.push(version.run(task).await);
    }
    let mut second = Vec::new();
    for task in recorded.iter().rev() {
        second.push(version.run(task).await);
    }
    second.reverse();
    version.warn_of_dropped_output(version.plugin.totals().log_lines_dropped.saturating_sub(dropped_at_load));
    let same_fuel = !has_state(&manifest);
    let runs = recorded.iter().zip(first.into_iter().zip(second));
    let runs = runs.map(|(task, (first, second))| RunPair { name: task.name.clone(), first, second, same_fuel });
    let label = format!("{} {}", manifest.name, manifest.version);
    let digest = version.plugin.digest();
    Ok(TestedVersion { label, schema: version.schema.clone(), digest, runs: runs.collect(), manifest })
}
