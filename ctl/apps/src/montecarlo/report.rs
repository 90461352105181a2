//! The results of a valuation, for the terminal and as CSV files.

use std::io::Write;

use ringfleet_app_actors::montecarlo::Estimate;
use ringfleet_app_actors::montecarlo::valuation::{Priced, Valuation};
use ringfleet_commands::out::{Table, escape_controls, thousands};
use ringfleet_config::error::CtlResult;

use crate::driver::output::{Folder, csv_cell};

const MEASURES: [&str; 6] = ["price", "delta", "gamma", "vega", "rho", "theta"];

fn measures(priced: &Priced) -> [Estimate; 6] {
    [priced.price, priced.delta, priced.gamma, priced.vega, priced.rho, priced.theta]
}

/// The value up to the second digit of its standard error, which follows in brackets: `10.451(12)`.
fn concise(Estimate { value, error }: Estimate) -> String {
    if !error.is_normal() {
        return format!("{}", value as f32 + 0.0);
    }
    let decimals = (1.0 - error.log10().floor()).clamp(0.0, 15.0) as usize;
    format!("{value:.decimals$}({:.0})", (error * 10_f64.powi(decimals as i32)).max(1.0))
}

fn ratio(ratio: f64) -> String {
    if ratio < 1e6 { format!("{}x", thousands(ratio.round() as u64)) } else { format!("{ratio:.0e}x") }
}

pub(super) fn text(valuation: &Valuation, source: &str) -> String {
    let mut prices = Table::new(&["POSITION", "QUANTITY", "PRICE", "VARIANCE REDUCED"]);
    let mut greeks = Table::new(&["POSITION", "DELTA", "GAMMA", "VEGA", "RHO", "THETA"]);
    for (position, priced) in valuation.book.positions.iter().zip(&valuation.priced) {
        let name = escape_controls(&position.name);
        let reduced = position.option.map_or("-".to_owned(), |_| ratio(priced.variance_ratio));
        prices.row([name.clone(), position.quantity.to_string(), concise(priced.price), reduced]);
        if position.option.is_some() {
            greeks.row(std::iter::once(name).chain(measures(priced).into_iter().skip(1).map(concise)));
        }
    }
    let mut text =
        format!("{}\n{}\nvalue of the book   {}\n", prices.render(), greeks.render(), concise(valuation.value()));
    if let Some(risk) = &valuation.risk {
        let (days, confidence) = (valuation.settings.days, valuation.settings.confidence);
        text += &format!(
            "value at risk       {} over {days} days at {confidence}; variance reduced {}\n\
             expected shortfall  {}\nwith {source}\n",
            concise(risk.value_at_risk),
            ratio(risk.variance_ratio),
            concise(risk.expected_shortfall)
        );
    }
    text + "Brackets hold the standard error in units of the last digit.\n"
}

pub(super) fn save(valuation: &Valuation, folder: &Folder) -> CtlResult {
    folder.write("positions.csv", |file| {
        let headings = MEASURES.map(|name| format!("{name},{name}_error")).join(",");
        writeln!(file, "name,quantity,{headings},variance_ratio")?;
        for (position, priced) in valuation.book.positions.iter().zip(&valuation.priced) {
            let cells = measures(priced).map(|it| format!("{:?},{:?}", it.value, it.error)).join(",");
            writeln!(file, "{},{},{cells},{:?}", csv_cell(&position.name), position.quantity, priced.variance_ratio)?;
        }
        Ok(())
    })?;
    folder.write("risk.csv", |file| {
        writeln!(file, "measure,value,error")?;
        let risks = valuation.risk.iter();
        let risks =
            risks.flat_map(|it| [("value_at_risk", it.value_at_risk), ("expected_shortfall", it.expected_shortfall)]);
        for (name, Estimate { value, error }) in std::iter::once(("value", valuation.value())).chain(risks) {
            writeln!(file, "{name},{value:?},{error:?}")?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_is_shown_as_far_as_it_is_known() {
        let shown = |value, error| concise(Estimate { value, error });
        assert_eq!(shown(10.450_58, 0.0123), "10.451(12)");
        assert_eq!(shown(-81_234.5, 250.0), "-81234(250)");
        assert_eq!(shown(0.5, 0.0), "0.5");
    }
}
