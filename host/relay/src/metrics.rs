//! `GET /metrics`, in Prometheus's text format.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use tokio::sync::watch;

/// The figures of one destination.
#[derive(Clone, Copy, Default)]
pub(crate) struct Figures {
    pub delivered: u64,
    pub refused: u64,
    pub failures: u64,
    pub waiting_seconds: u64,
    pub next_block: u64,
}

pub(crate) type Destinations = Vec<(String, watch::Receiver<Figures>)>;

fn text(destinations: &Destinations) -> String {
    let mut text = String::new();
    let mut family = |name: &str, help: &str, value: fn(&Figures) -> u64| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        text += &format!("# HELP eigenshift_relay_{name} {help}\n# TYPE eigenshift_relay_{name} {kind}\n");
        for (destination, figures) in destinations {
            text += &format!("eigenshift_relay_{name}{{destination=\"{destination}\"}} {}\n", value(&figures.borrow()));
        }
    };
    family("delivered_total", "Answers that have arrived.", |figures| figures.delivered);
    family("refused_total", "Answers that were refused for good, or skipped.", |figures| figures.refused);
    family("consecutive_failures", "Failed attempts since the last success.", |figures| figures.failures);
    family("waiting_seconds", "How long the next answer has waited.", |figures| figures.waiting_seconds);
    family("next_block", "The cursor's block on the AVS's chain.", |figures| figures.next_block);
    text
}

pub(crate) fn router(destinations: Destinations) -> Router {
    let destinations = Arc::new(destinations);
    Router::new().route("/metrics", get(move || std::future::ready(text(&destinations))))
}
