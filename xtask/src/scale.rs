//! `cargo xtask scale`: measures how the cost per operator grows with the number of operators, and draws the chart in `docs/`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, anyhow, ensure};
use eigenshift_testing::setup::workspace::Workspace;
use plotters::prelude::*;

/// Title of a chart, its curves, and the name that the bench gives to the figures of each curve.
type Chart = (&'static str, &'static [(&'static str, &'static str, RGBColor)]);

const CHARTS: [Chart; 2] = [
    (
        "Processor time of one operator for one task, in ms",
        &[
            ("measured", "cpu_ms_per_operator", RGBColor(37, 99, 235)),
            ("only signing, and checking the certificate", "ref_cpu_ms_per_operator", RGBColor(154, 165, 177)),
        ],
    ),
    ("Time until one more operator has joined, in ms", &[("measured", "join_ms", RGBColor(37, 99, 235))]),
];
const SIZE: (u32, u32) = (974, 380);
const FONT: &str = "system-ui, Helvetica, Arial, sans-serif";

/// The figures of one curve, by the number of operators.
type Curve = BTreeMap<u32, f64>;

pub fn command(workspace: &Workspace) -> Result<()> {
    let mut bench = crate::bench::example(workspace, "eigenshift-devkit", "bench");
    let mut running = bench.arg("scale").stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    let mut curves = BTreeMap::new();
    for line in BufReader::new(running.stdout.take().context("the bench has no output")?).lines() {
        let line = line?;
        println!("{line}");
        read(&line, &mut curves);
    }
    ensure!(running.wait()?.success(), "the bench failed");
    let picture = workspace.root.join("docs/images/scale.svg");
    let drawn = draw(&curves).map_err(|error| anyhow!("cannot draw: {error}"))?;
    std::fs::write(&picture, drawn).with_context(|| format!("cannot write {}", picture.display()))?;
    println!("the picture is in {}", picture.display());
    Ok(())
}

/// Adds a line of the bench, such as `join_ms_200 180.0 ms`, to its curve.
fn read(line: &str, curves: &mut BTreeMap<String, Curve>) {
    let mut words = line.split_whitespace();
    let figure = words.next().and_then(|name| name.rsplit_once('_')).zip(words.next());
    let Some(((name, size), value)) = figure else { return };
    if let (Ok(size), Ok(value)) = (size.parse(), value.parse()) {
        curves.entry(name.to_owned()).or_default().insert(size, value);
    }
}

fn draw(curves: &BTreeMap<String, Curve>) -> Result<String, Box<dyn std::error::Error>> {
    let mut picture = String::new();
    {
        let area = SVGBackend::with_string(&mut picture, SIZE).into_drawing_area();
        area.fill(&WHITE)?;
        for ((title, lines), area) in CHARTS.iter().zip(area.split_evenly((1, CHARTS.len()))) {
            let lines = lines.iter().map(|(label, name, colour)| {
                let curve = curves.get(*name).ok_or(format!("the bench printed no {name}"))?;
                Ok((*label, curve.iter().map(|(size, value)| (f64::from(*size), *value)).collect::<Vec<_>>(), *colour))
            });
            let lines = lines.collect::<Result<Vec<_>, String>>()?;
            let points = || lines.iter().flat_map(|(_, points, _)| points);
            let sizes = points().map(|(size, _)| *size);
            let min = sizes.clone().fold(f64::MAX, f64::min);
            let max = sizes.fold(1.0, f64::max);
            let top = points().map(|(_, value)| *value).fold(0.0, f64::max) * 1.25;
            let mut chart = ChartBuilder::on(&area)
                .caption(title, (FONT, 18))
                .margin(14)
                .x_label_area_size(38)
                .y_label_area_size(44)
                .build_cartesian_2d((min..max).log_scale().with_key_points(keys(curves)), 0.0..top)?;
            let mesh = &mut chart.configure_mesh();
            let number = |value: &f64| format!("{value:.0}");
            mesh.x_label_formatter(&number).y_label_formatter(&number).x_desc("operators");
            mesh.label_style((FONT, 15)).max_light_lines(0).draw()?;
            for (label, points, colour) in lines {
                let line = LineSeries::new(points.iter().copied(), colour.stroke_width(2)).point_size(3);
                let key = move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(2));
                chart.draw_series(line)?.label(label).legend(key);
            }
            let legend = &mut chart.configure_series_labels();
            legend.position(SeriesLabelPosition::UpperLeft).label_font((FONT, 15)).background_style(WHITE).draw()?;
        }
        area.present()?;
    }
    Ok(picture)
}

/// The numbers of operators that were measured.
fn keys(curves: &BTreeMap<String, Curve>) -> Vec<f64> {
    let sizes: std::collections::BTreeSet<u32> = curves.values().flat_map(BTreeMap::keys).copied().collect();
    sizes.into_iter().map(f64::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_covers_every_benchmarked_size() {
        let mut curves = BTreeMap::new();
        for (name, unit) in [("cpu_ms_per_operator", "ms"), ("ref_cpu_ms_per_operator", "ms"), ("join_ms", "ms")] {
            for size in [4, 200] {
                read(&format!("{name}_{size} {size}.5 {unit}"), &mut curves);
            }
        }
        read("setup: something else", &mut curves);
        assert_eq!(curves.len(), 3);
        let picture = draw(&curves).unwrap_or_else(|error| error.to_string());
        assert!(picture.starts_with("<svg") && picture.contains("\n200\n"), "{picture}");
        curves.remove("join_ms");
        assert!(draw(&curves).is_err());
    }
}
