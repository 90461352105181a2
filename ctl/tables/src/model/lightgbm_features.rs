//! The features of a LightGBM model.
//!
//! Its last line has the categories of each categorical column of pandas, but not which columns those were. Most are the categorical
//! features. An ordered one, or one that `categorical_feature` left out, is a numeric feature over its codes.

use serde_json::Value;

use super::json;
use super::trained::Feature;
use crate::error::{Error, Result, refuse};

/// What `feature_infos` says.
#[derive(Clone, Copy)]
enum Seen {
    /// The feature was constant, or is not used.
    Nothing,
    Range(f64, f64),
    /// The largest code.
    Categories(f64),
}

impl Seen {
    fn parse(info: &str) -> Option<Self> {
        let numbers: Vec<f64> =
            info.trim_matches(['[', ']']).split(':').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        Some(match numbers[..] {
            [least, most] if info.starts_with('[') => Self::Range(least, most),
            _ => Self::Categories(numbers.into_iter().fold(-1.0, f64::max)),
        })
    }

    /// 1 if a categorical feature can have so many categories, and 0 if another can.
    fn fit(self, count: usize) -> Option<i32> {
        match self {
            Self::Nothing => Some(0),
            Self::Range(least, most) => {
                (least >= 0.0 && most < count as f64 && least.fract() == 0.0 && most.fract() == 0.0).then_some(0)
            }
            Self::Categories(most) => (most < count as f64).then_some(1),
        }
    }
}

/// The features, and all lists of categories. `tail` is what follows the trees.
pub(super) fn read(count: usize, names: &str, infos: &str, tail: &str) -> Result<(Vec<Feature>, Vec<Vec<String>>)> {
    super::check_width(count)?;
    let mut features = vec![Feature::default(); count];
    let names: Vec<&str> = names.split(' ').filter(|name| !name.is_empty()).collect();
    if !names.iter().enumerate().all(|(at, name)| *name == format!("Column_{at}")) {
        if names.len() != count {
            refuse!("it has {count} features, but {} names", names.len());
        }
        features.iter_mut().zip(names).for_each(|(feature, name)| name.clone_into(&mut feature.name));
    }
    let mut seen: Vec<Seen> = infos.split(' ').map(|info| Seen::parse(info).unwrap_or(Seen::Nothing)).collect();
    seen.resize(count, Seen::Nothing);
    let line = |start: &str| tail.split(['\n', '\r']).find_map(|line| line.trim().strip_prefix(start));
    for at in line("[categorical_feature:")
        .unwrap_or_default()
        .split([',', ']'])
        .filter_map(|it| it.trim().parse::<usize>().ok())
    {
        if let Some(unused @ Seen::Nothing) = seen.get_mut(at) {
            *unused = Seen::Categories(-1.0);
        }
    }
    let invalid = || Error::new("`pandas_categorical` is invalid");
    let lists = match ringfleet_records::json::parse_exact(line("pandas_categorical:").unwrap_or("null")) {
        Ok(Value::Null) => Vec::new(),
        Ok(lists) => json::items(&lists, |list| json::items(list, json::text)).ok_or_else(invalid)?,
        Err(_) => return Err(invalid()),
    };
    for (feature, seen) in features.iter_mut().zip(&seen) {
        if let Seen::Range(least, most) = seen {
            feature.span = Some(most - least);
        }
    }
    if lists.len() > count {
        return Err(invalid());
    }
    for (list, owner) in lists.iter().zip(owners(&lists, &seen)) {
        if let Some(owner) = owner {
            features[owner].categories.clone_from(list);
        }
    }
    Ok((features, lists))
}

/// The feature of each list, if all assignments agree on it that keep the order and cover the most categorical features.
fn owners(lists: &[Vec<String>], seen: &[Seen]) -> Vec<Option<usize>> {
    let fit = |list: usize, feature: usize| seen[feature].fit(lists[list].len());
    let (count, width) = (lists.len(), seen.len());
    let before = best_fits(count, width, fit);
    let after = best_fits(count, width, |list, feature| fit(count - 1 - list, width - 1 - feature));
    let owner = |list: usize| {
        let best = before[count][width]?;
        let total = |at: usize| Some(before[list][at]? + fit(list, at)? + after[count - 1 - list][width - 1 - at]?);
        let mut owners = (0..width).filter(|at| total(*at) == Some(best));
        owners.next().filter(|_| owners.next().is_none())
    };
    (0..count).map(owner).collect()
}

/// At `[l][f]`, the best sum of fits of the first `l` lists among the first `f` features.
fn best_fits(count: usize, width: usize, fit: impl Fn(usize, usize) -> Option<i32>) -> Vec<Vec<Option<i32>>> {
    let mut best = vec![vec![Some(0); width + 1]];
    for list in 0..count {
        let mut row = vec![None];
        for feature in 0..width {
            let taken = best[list][feature].zip(fit(list, feature)).map(|(sum, fit)| sum + fit);
            row.push(row[feature].max(taken));
        }
        best.push(row);
    }
    best
}
