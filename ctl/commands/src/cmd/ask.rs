//! `ringfleet ask SET KEY MESSAGE [JSON]`

use ringfleet_records::Layout;
use serde_json::{Value, json};

use crate::actor_types as types;
use crate::app::App;
use crate::cmd::tell::{TellArgs, begin, fields, located_error};
use crate::error::{CtlError, CtlResult};
use crate::out;

/// The arguments of `ask` are those of `tell`.
pub type AskArgs = TellArgs;

/// Asks and prints the reply.
pub async fn run(app: &App, args: &AskArgs) -> CtlResult {
    let attempt = format!("asking {} {}", args.set, args.key);
    let fields = fields(args).map_err(|error| error.during(&attempt))?;
    let cluster = app.cluster()?;
    let (prepared, _, session) = begin(app, &cluster, args, &fields).await.map_err(|error| error.during(&attempt))?;
    let set = prepared.set.set_id();
    let reply = session.ask_bulk(set, prepared.key, prepared.kind, &prepared.payload, cluster.time_left()).await;
    let reply = match reply {
        Ok(reply) => reply,
        Err(error) => return Err(located_error(&cluster, &session, &attempt, &error).await),
    };
    let value = match types::answered(&prepared.ty, reply.kind) {
        Some(answer) => {
            let fields = Layout::of_message(&prepared.ty, answer)
                .with_enum_numbers()
                .decode(reply.payload())
                .map_err(|error| CtlError::failed(&attempt, error))?;
            json!({ "message": answer.name, "fields": fields })
        }
        // The type does not say what it answers: the bytes are all there is.
        None => {
            let bytes: String = reply.payload().iter().map(|byte| format!("{byte:02x}")).collect();
            json!({ "message": format!("{:#06x}", reply.kind), "fields": { "bytes": bytes } })
        }
    };
    out::print(app.global.output, &value, |value| {
        let fields = value["fields"].as_object().cloned().unwrap_or_default();
        let mut text = format!("{}\n", value["message"].as_str().unwrap_or(""));
        for (name, field) in fields {
            let shown = match field {
                Value::String(text) => out::escape_controls(&text),
                other => other.to_string(),
            };
            text += &format!("  {name}: {shown}\n");
        }
        text
    })
}
