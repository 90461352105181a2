//! The results of a valuation, for the terminal and as CSV files.

use ringfleet_app_actors::montecarlo::Estimate;
use ringfleet_app_actors::montecarlo::book::Book;
use ringfleet_app_actors::montecarlo::valuation::{Priced, Valuation};
use ringfleet_commands::out::{Table, escape_controls, thousands};
use ringfleet_config::error::CtlResult;

use crate::driver::output::{Csv, Folder, Written};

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

/// The positions with all that they take from other rows and from the history.
pub(super) fn book(book: &Book, csv: &mut Csv<'_>) -> Written {
    csv.header("name underlying quantity spot risk_volatility type volatility strike years rate dividend fixings")?;
    for position in &book.positions {
        let underlying = &book.underlyings[position.underlying];
        csv.cells([&position.name, &underlying.name]).cells([
            position.quantity,
            underlying.spot,
            underlying.volatility,
        ]);
        let Some(it) = position.option else {
            csv.cells(["spot"]).cells([""; 6]).end()?;
            continue;
        };
        let kind = [if it.fixings > 1 { "asian-" } else { "" }, if it.is_call { "call" } else { "put" }].concat();
        csv.row(&[&kind, &it.volatility, &it.strike, &it.years, &it.rate, &it.dividend, &it.fixings])?;
    }
    Ok(())
}

pub(super) fn save(valuation: &Valuation, folder: &Folder) -> CtlResult {
    let exact = |value: f64| format!("{value:?}");
    folder.write_csv("positions.csv", |csv| {
        let headings = MEASURES.map(|name| format!("{name} {name}_error")).join(" ");
        csv.header(&format!("name quantity {headings} variance_ratio"))?;
        for (position, priced) in valuation.book.positions.iter().zip(&valuation.priced) {
            let values =
                measures(priced).into_iter().flat_map(|it| [it.value, it.error]).chain([priced.variance_ratio]);
            csv.cells([&position.name]).cells([position.quantity]).cells(values.map(exact)).end()?;
        }
        Ok(())
    })?;
    folder.write_csv("risk.csv", |csv| {
        csv.header("measure value error")?;
        let risks = valuation.risk.iter();
        let risks =
            risks.flat_map(|it| [("value_at_risk", it.value_at_risk), ("expected_shortfall", it.expected_shortfall)]);
        for (name, Estimate { value, error }) in std::iter::once(("value", valuation.value())).chain(risks) {
            csv.row(&[&name, &exact(value), &exact(error)])?;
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
