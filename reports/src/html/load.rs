//! The page of `ferret load`: the metrics of each broker side by side, and throughput over time.

use maud::{Markup, html};

use super::{
    join,
    layout::{self, Kind},
    svg_figure, tenths,
};
use crate::{
    load::{LoadRecord, LoadRound, load_comparison},
    quantity::count,
};

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 180.0;
/// Space for the axis labels, to the left of the chart and below it.
const MARGIN: f64 = 64.0;
const FOOT: f64 = 20.0;

/// Selects the per-second counts that a chart plots.
type Series = fn(&LoadRound) -> &[u64];

/// Renders a measurement as one self-contained HTML page.
pub fn render_load_html(record: &LoadRecord) -> String {
    let body = html! {
        main.run {
            header.hero {
                p.eyebrow { "Ferret load report" }
                h1 { (join(record.brokers.iter().map(|broker| &broker.product), " and ")) }
                p.why { code { (record.load) } }
            }
            section { (table(record)) }
            (chart(record, "Confirmed messages per second", |round| &round.confirmed))
            (chart(record, "Delivered messages per second", |round| &round.delivered))
        }
    };
    layout::page("Load", Kind::History, body)
}

/// Medians over the rounds, with the ratio of the first broker to each of the others.
fn table(record: &LoadRecord) -> Markup {
    html! {
        div.scroll { table {
            thead { tr {
                th { "median of the rounds" }
                @for (index, broker) in record.brokers.iter().enumerate() { th.r { (swatch(index)) (broker.name) } }
                @for other in record.brokers.iter().skip(1) { th.r { "ratio of first to " (other.name) } }
            } }
            tbody {
                @for (name, cells) in load_comparison(&record.brokers) {
                    tr { td { (name) } @for cell in cells { td.r { (cell) } } }
                }
            }
        } }
    }
}

fn swatch(broker: usize) -> Markup {
    html! {
        svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d="M1 8h14" style={ "stroke:" (colour(broker)) } {} }
    }
}

fn colour(broker: usize) -> String {
    format!("var(--n{})", broker % 7)
}

/// Plots one line per broker and round. Empty if all values are zero or there are fewer than two seconds.
fn chart(record: &LoadRecord, title: &str, series: Series) -> Markup {
    let rounds = || record.brokers.iter().flat_map(|broker| &broker.turns).map(series);
    let max = rounds().flatten().copied().max().unwrap_or(0);
    let length = rounds().map(<[u64]>::len).max().unwrap_or(0);
    if max == 0 || length < 2 {
        return Markup::default();
    }
    let x = |second: usize| MARGIN + (WIDTH - MARGIN - 8.0) * second as f64 / (length - 1) as f64;
    let y = |value: u64| 8.0 + (HEIGHT - FOOT - 8.0) * (1.0 - value as f64 / max as f64);
    let point = |(second, value): (usize, &u64)| format!("{:.1},{:.1}", x(second), y(*value));
    let shapes = html! {
        @for value in [0, max / 2, max] {
            line.rule x1=(MARGIN) x2=(WIDTH) y1=(tenths(y(value))) y2=(tenths(y(value))) {}
            text.name x=(MARGIN - 8.0) y=(tenths(y(value) + 4.0)) { (count(value)) }
        }
        text x=(MARGIN) y=(HEIGHT) { "1 s" }
        text.name x=(WIDTH - 8.0) y=(HEIGHT) { (length) " s" }
        @for (index, broker) in record.brokers.iter().enumerate() {
            @for (round, values) in broker.turns.iter().map(series).enumerate() {
                @let points = join(values.iter().enumerate().map(point), " ");
                polyline points=(points) fill="none" stroke=(colour(index)) stroke-width="1.5" {
                    title { (broker.name) ", round " (round + 1) }
                }
            }
        }
    };
    html! { section { h3 { (title) } (svg_figure(WIDTH as usize, HEIGHT as usize, title, shapes)) } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{LOAD_VERSION, LoadUnit, LoadedBroker};

    fn broker(name: &str, confirmed: u64) -> LoadedBroker {
        let turn = LoadRound { confirmed: vec![confirmed; 3], confirm_gap_ns: 5_000_000, ..LoadRound::default() };
        LoadedBroker { name: name.to_owned(), product: "Some <b>roker".to_owned(), turns: vec![turn] }
    }

    #[test]
    fn brokers_are_shown_side_by_side_with_their_ratio() {
        let brokers = vec![broker("warren", 3000), broker("amqp://a", 1500)];
        let page = render_load_html(&LoadRecord { version: LOAD_VERSION, load: "--size 1KiB".to_owned(), brokers });
        let row = ["confirmed messages per second", "3,000", "1,500", "2.00"];
        assert!(page.contains(&row.join("</td><td class=\"r\">")));
        assert!(page.contains("Some &lt;b&gt;roker") && !page.contains("Delivered messages per second"));
        assert_eq!(page.matches("<polyline").count(), 2);
        assert_eq!(LoadUnit::Bytes.show(2048.0), "2.00 KiB");
    }
}
