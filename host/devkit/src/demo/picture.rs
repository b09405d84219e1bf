//! Draws a run of the demo as an SVG picture, with a column for each task and a row for each operator.

use std::fmt::Display;

use super::prices::display;
use super::{Crash, DemoRun, signatures_needed};

/// Sizes in pixels. The names of the rows are left of the columns.
const LEFT: usize = 150;
const TOP: usize = 128;
const COLUMN: usize = 50;
const ROW: usize = 50;
const MIN_WIDTH: usize = 960;

/// The picture has its own background, so that it is readable on light and dark pages.
const STYLE: &str = "\
svg { font: 13px system-ui, -apple-system, 'Segoe UI', Roboto, Helvetica, Arial, sans-serif; fill: #1f2933 }
.card { fill: #fff; stroke: #cbd2d9 }
.title { font-size: 23px; font-weight: 700 }
.name { font-weight: 600 }
.quiet { fill: #52606d }
.feed { font-size: 10px; fill: #7b8794; text-anchor: middle }
.price { font-size: 12px; text-anchor: middle }
.life { stroke: #e4e7eb; stroke-width: 2 }
.path { fill: none; stroke: #93c5fd; stroke-width: 3; stroke-linejoin: round }
.blue { fill: #2563eb }
.number { fill: #fff; font-weight: 700; text-anchor: middle }
.idle { fill: #fff; stroke: #9aa5b1; stroke-width: 1.5 }
.good { fill: #15803d }
.bad { fill: #dc2626 }
.halo { paint-order: stroke; stroke: #fff; stroke-width: 6px; stroke-linejoin: round }
.cross { stroke: #dc2626; stroke-width: 5; stroke-linecap: round }
";

/// The middle of a task's column.
const fn x(column: usize) -> usize {
    LEFT + column * COLUMN + COLUMN / 2
}

/// The middle of an operator's row. Operators are counted from 1.
const fn y(operator: usize) -> usize {
    TOP + operator * ROW - ROW / 2
}

struct Picture(String);

impl Picture {
    fn add(&mut self, element: &str) {
        self.0 += element;
        self.0.push('\n');
    }

    fn text(&mut self, (x, y): (usize, usize), class: &str, text: impl Display) {
        let text = text.to_string().replace('&', "&amp;").replace('<', "&lt;");
        self.add(&format!("<text x='{x}' y='{y}' class='{class}'>{text}</text>"));
    }

    fn circle(&mut self, (x, y): (usize, usize), radius: usize, class: &str) {
        self.add(&format!("<circle cx='{x}' cy='{y}' r='{radius}' class='{class}'/>"));
    }
}

/// Returns the picture as the text of an SVG file.
pub fn draw(run: &DemoRun) -> String {
    let width = MIN_WIDTH.max(LEFT + COLUMN * run.tasks.len() + 24);
    let bottom = TOP + ROW * run.operators;
    let height = bottom + 104;
    let mut picture = Picture(format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' role='img'>\n\
         <title>A run of eigenshift demo</title>\n<style>\n{STYLE}</style>\n"
    ));
    let card_width = width - 2;
    let card_height = height - 2;
    picture.add(&format!("<rect x='1' y='1' width='{card_width}' height='{card_height}' rx='14' class='card'/>"));
    heading(&mut picture, run);
    operators(&mut picture, run);
    tasks(&mut picture, run);
    if let Some(crash) = run.crash {
        draw_crash(&mut picture, run, crash);
    }
    prices(&mut picture, run, bottom + 24);
    legend(&mut picture, run, bottom + 82);
    picture.add("</svg>");
    picture.0
}

fn heading(picture: &mut Picture, run: &DemoRun) {
    let claims = [
        (run.leaders().len() > 1, "The operators take turns."),
        (run.crash.is_some(), "One operator dies."),
        (run.passed(), "Nothing is lost."),
    ];
    let claims: Vec<&str> = claims.into_iter().filter_map(|(holds, claim)| holds.then_some(claim)).collect();
    picture.text((28, 44), "title", claims.join(" "));
    let operators = run.operators;
    let prices = run.tasks.len();
    picture.text(
        (28, 69),
        "quiet",
        format!("A run of eigenshift demo: {operators} operators sign {prices} prices and put them on a chain."),
    );
}

/// Draws a line for each operator, which ends where the operator was stopped.
fn operators(picture: &mut Picture, run: &DemoRun) {
    for operator in 1..=run.operators {
        let stopped = run.crash.filter(|crash| crash.operator == operator);
        let end = LEFT + COLUMN * stopped.map_or(run.tasks.len(), |crash| crash.tasks_before);
        let y = y(operator);
        picture.text((28, y + 5), "name", format!("Operator {operator}"));
        picture.add(&format!("<line x1='{LEFT}' y1='{y}' x2='{end}' y2='{y}' class='life'/>"));
    }
}

/// Draws who led and who signed each task, and joins the leaders by a line.
fn tasks(picture: &mut Picture, run: &DemoRun) {
    let leaders = run.tasks.iter().enumerate().map(|(column, task)| format!("{},{}", x(column), y(task.leader)));
    picture.add(&format!("<polyline points='{}' class='path'/>", leaders.collect::<Vec<_>>().join(" ")));
    for (column, task) in run.tasks.iter().enumerate() {
        picture.text((x(column), TOP - 14), "feed", format!("{:.8}", task.feed));
        for operator in 1..=run.operators {
            let center = (x(column), y(operator));
            let is_stopped = run.crash.is_some_and(|crash| crash.operator == operator && column >= crash.tasks_before);
            if operator == task.leader {
                picture.circle(center, 14, "blue");
                picture.text((center.0, center.1 + 5), "number", task.index);
            } else if task.signers.contains(&operator) {
                picture.circle(center, 6, "blue");
            } else if !is_stopped {
                picture.circle(center, 5, "idle");
            }
        }
    }
}

fn draw_crash(picture: &mut Picture, run: &DemoRun, crash: Crash) {
    let x = LEFT + COLUMN * crash.tasks_before;
    let y = y(crash.operator);
    picture.add(&format!("<path d='M{} {}l16 16m0 -16l-16 16' class='cross'/>", x - 8, y - 8));
    let last = crash.tasks_before.checked_sub(1).and_then(|last| run.tasks.get(last));
    let when = last.map_or(String::new(), |task| format!(" after task {}", task.index));
    picture.text((x + 18, y + 5), "name bad halo", format!("killed{when}"));
}

fn prices(picture: &mut Picture, run: &DemoRun, y: usize) {
    picture.text((28, y), "name", "Price on chain");
    picture.text((28, y + 20), "quiet", "= recorded price");
    for (column, task) in run.tasks.iter().enumerate() {
        picture.text((x(column), y), "price", display(task.on_chain));
        let (class, mark) = if task.is_right() { ("price good", "✓") } else { ("price bad", "✗") };
        picture.text((x(column), y + 20), class, mark);
    }
}

fn legend(picture: &mut Picture, run: &DemoRun, y: usize) {
    picture.circle((37, y - 5), 9, "blue");
    picture.text((54, y), "", "leads the task");
    picture.circle((168, y - 5), 6, "blue");
    picture.text((182, y), "", "signed");
    let needed = signatures_needed(run.operators);
    if needed < run.operators {
        picture.circle((254, y - 5), 5, "idle");
        picture.text((267, y), "", format!("not waited for: {needed} of {} signatures are enough", run.operators));
    }
}
