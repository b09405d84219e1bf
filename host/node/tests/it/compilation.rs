//! What a node does when its compiler runs short of resources.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::processes::{Command, Ending, Finished, Scripted};
use eigenshift_node::{Logic, PluginHost};
use eigenshift_plugin::{CompileLimits, Compiler, Grants, Host, HostOptions};
use eigenshift_testing::cluster::rounds::{publisher, wait_active};
use eigenshift_testing::cluster::versions::version;
use eigenshift_testing::cluster::{AVS, Cluster, Plan, until};
use eigenshift_types::Bundle;
use parking_lot::Mutex;

use crate::swap::deploy;

const SIGKILL: i32 = 9;
const SIGXCPU: i32 = 24;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortage_of_memory_is_retried_and_an_exceeded_limit_waits_for_the_operator() {
    let plan = Plan { settings: |settings| settings.publishers = vec![publisher().address()], ..Plan::of(1) };
    let mut cluster = Cluster::prepare(&plan).await;
    let is_compiling = Arc::new(AtomicBool::new(false));
    let compiling = Arc::clone(&is_compiling);
    let (kill, killed) = mpsc::channel::<()>();
    let killed = Mutex::new(killed);
    let programs = Scripted::default();
    programs.install("/compiler", move |command: &Command| {
        // The second argument is the CPU limit in seconds.
        let signal = if command.args[1] == "1" { SIGXCPU } else { SIGKILL };
        if signal == SIGKILL {
            compiling.store(true, Ordering::SeqCst);
            killed.lock().recv().map_err(std::io::Error::other)?;
        }
        Ok(Finished { ending: Ending::Signal(signal), output: Vec::new(), errors: Vec::new() })
    });
    let env = Env { processes: Arc::new(programs), ..cluster.env.clone() };
    let options = HostOptions { cache_dir: Some(cluster.directory.path().join("compiled")), ..HostOptions::default() };
    let working_host = Host::new(options.clone(), &env).unwrap();
    let compiler = Compiler::Child { program: "/compiler".into(), args: Vec::new() };
    cluster.plugins = PluginHost::Shared(Host::new(HostOptions { compiler, ..options }, &env).unwrap());
    // The node's compiler always fails, but only after the other host has filled the cache. So the first retry
    // succeeds, however slow the machine is.
    let end_shortage = async |bundle: &Bundle| {
        until("the compiler starts", || is_compiling.swap(false, Ordering::SeqCst)).await;
        working_host.load(bundle.clone(), &Grants::all()).await.unwrap();
        kill.send(()).unwrap();
    };

    let first = version(0, 0);
    tokio::join!(cluster.run(0, Logic::plugin(first.clone(), Grants::all())), end_shortage(&first));
    cluster.leader().await;

    let second = version(1, 0);
    cluster.node(0).set_compile_limits(CompileLimits { cpu: Duration::from_secs(1), ..CompileLimits::default() });
    deploy(&cluster, 0, &second).await;
    let reason = || cluster.handle(0).status().bundles.waiting.remove(&second.digest());
    until("the bundle waits", || reason().is_some_and(|why| why.contains("`compile-cpu-time`"))).await;

    cluster.node(0).set_compile_limits(CompileLimits::default());
    cluster.handle(0).approve_bundle(second.digest()).await.unwrap();
    end_shortage(&second).await;
    wait_active(&cluster, second.digest()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_that_the_node_died_loading_is_named_and_waits_until_its_operator_releases_it() {
    let plan = Plan { settings: |settings| settings.publishers = vec![publisher().address()], ..Plan::of(1) };
    let mut cluster = Cluster::prepare(&plan).await;
    let folder = cluster.operators[0].directory.join("avs").join(AVS).join("bundles");
    let record_deaths =
        |bundle: &Bundle| std::fs::write(folder.join(format!("{:x}.loading", bundle.digest())), [0; 3]).unwrap();
    let [first, second] = [0, 1].map(|number| version(number, 0));
    cluster.run(0, Logic::plugin(first.clone(), Grants::all())).await;
    cluster.leader().await;

    record_deaths(&second);
    deploy(&cluster, 0, &second).await;
    let reason = || cluster.handle(0).status().bundles.waiting.remove(&second.digest());
    until("the bundle waits", || reason().is_some_and(|why| why.contains("quarantined"))).await;
    cluster.handle(0).approve_bundle(second.digest()).await.unwrap();
    wait_active(&cluster, second.digest()).await;

    cluster.stop(0).await;
    [&first, &second].into_iter().for_each(record_deaths);
    let error = cluster.try_run(0, Logic::plugin(first, Grants::all())).await.err().unwrap();
    assert_eq!(error.code(), "plugin-quarantined");
}
