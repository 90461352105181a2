//! `ringfleet producer list|forget`

use clap::Subcommand;
use ringfleet_client::event_time::END_MS;
use ringfleet_client::{ProducerError, ProducerInfo};
use serde_json::{Value, json};

use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table};

/// The verbs of `producer`.
#[derive(Debug, Subcommand)]
pub enum ProducerVerb {
    /// Show how far each producer of a set has come.
    List {
        /// Name of the set.
        set: String,
    },
    /// Fence a producer and drop its positions, so that its name starts anew.
    Forget {
        /// Name of the set.
        set: String,
        /// Name of the producer.
        name: String,
    },
}

/// Carries the verb out.
pub async fn run(app: &App, verb: &ProducerVerb) -> CtlResult {
    let (cluster, timeout) = (app.cluster()?, app.global.deadline);
    match verb {
        ProducerVerb::List { set } => {
            let listed = cluster.client.producers(set, timeout).await;
            let producers = listed.map_err(|error| explain(&format!("listing the producers of {set}"), &error))?;
            out::print(app.global.output, &producers.iter().map(to_json).collect::<Vec<_>>(), |_| table(&producers))
        }
        ProducerVerb::Forget { set, name } => {
            let attempt = format!("forgetting producer {name}");
            super::audit::announce(&cluster, &attempt, "forget_producer", format!("{set} {name}")).await?;
            let forgotten = cluster.client.forget_producer(set, name, timeout).await;
            if !forgotten.map_err(|error| explain(&attempt, &error))? {
                return Err(CtlError::refused(
                    attempt,
                    format!("set {set} has none; see `ringfleet producer list {set}`"),
                ));
            }
            out::print(app.global.output, &json!({ "set": set, "name": name }), |_| {
                format!("producer {name} forgotten\n")
            })
        }
    }
}

fn to_json(producer: &ProducerInfo) -> Value {
    let partitions = producer.partitions.iter().map(
        |it| json!({ "partition": it.partition, "resume_position": it.resume_position, "end_position": it.end_position }),
    );
    let mut all =
        json!({ "name": producer.name, "session": producer.session, "partitions": Vec::from_iter(partitions) });
    for (name, time_ms) in [("watermark_ms", producer.watermark_ms), ("history_end_ms", producer.history_end_ms)] {
        time_ms.into_iter().for_each(|time_ms| all[name] = time_ms.into());
    }
    all
}

fn table(producers: &[ProducerInfo]) -> String {
    let mut table = Table::new(&["NAME", "SESSION", "PARTITION", "RESUME", "END"]);
    for ProducerInfo { name, session, partitions, .. } in producers {
        let mut row = |cells: [Option<u64>; 3]| {
            let cells = cells.map(|cell| cell.map_or_else(|| "-".to_owned(), |number| number.to_string()));
            table.row([name.clone(), session.to_string()].into_iter().chain(cells));
        };
        partitions.iter().for_each(|it| row([Some(it.partition.into()), it.resume_position, Some(it.end_position)]));
        if partitions.is_empty() {
            row([None; 3]);
        }
    }
    let line = |it: &ProducerInfo| match it.watermark_ms? {
        END_MS => Some(format!("{} has ended its event time\n", it.name)),
        time_ms => Some(format!("{} has the watermark {}\n", it.name, crate::groups::timestamp(time_ms))),
    };
    table.render() + &String::from_iter(producers.iter().filter_map(line))
}

pub(super) fn explain(attempt: &str, error: &ProducerError) -> CtlError {
    match error {
        ProducerError::Invalid { .. } => CtlError::usage(attempt, error),
        ProducerError::Unavailable { .. } => CtlError::unreachable(attempt, error),
        ProducerError::Fenced { .. } | ProducerError::Rewind { .. } => CtlError::failed(attempt, error),
        _ => CtlError::refused(attempt, error),
    }
}
