//! An explanation in the W3C PROV ontology, as Turtle.
//!
//! An invocation is an activity. It used its message and the versions of its tables, and is associated with its code, a software agent.
//! A message is an entity that the sending invocation generated. The input is attributed to its session.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ringfleet_abi::Hlc;
use ringfleet_config::traces::{Message, Sender, Span};
use serde_json::Value;

use super::Explanation;
use crate::cmd::inspect::time;

const PREFIXES: &str = "@prefix prov: <http://www.w3.org/ns/prov#> .
@prefix rdfs: <http://www.w3.org/2000/01/rdf-schema#> .
@prefix xsd: <http://www.w3.org/2001/XMLSchema#> .
@prefix rf: <urn:ringfleet:> .
";

/// Every escape of a JSON string is one of Turtle's too.
fn literal(text: impl ToString) -> String {
    Value::from(text.to_string()).to_string()
}

/// Part of a name. What is not a letter or a digit is written as its code, so that different texts stay different.
fn part(text: &str) -> String {
    text.bytes()
        .map(|byte| if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("_{byte:02x}") })
        .collect()
}

#[derive(Default)]
struct Graph {
    text: String,
    subjects: BTreeSet<String>,
}

impl Graph {
    /// Describes a subject, unless that has been done. Returns its name.
    fn add(&mut self, name: String, class: &str, label: String, properties: Vec<(&str, String)>) -> String {
        let name = format!("rf:{name}");
        if self.subjects.insert(name.clone()) {
            let _ = write!(self.text, "\n{name} a {class} ;\n    rdfs:label {}", literal(label));
            properties.iter().for_each(|(property, value)| _ = write!(self.text, " ;\n    {property} {value}"));
            self.text += " .\n";
        }
        name
    }

    /// `cause` is the invocation that sent it, and the message which that one handled.
    fn message(
        &mut self,
        name: String,
        of: &Message,
        cause: Option<(String, String)>,
        mut more: Vec<(&str, String)>,
    ) -> String {
        more.push(("rf:fields", literal(&of.fields)));
        if let Some((invocation, message)) = cause {
            more.extend([("prov:wasGeneratedBy", invocation), ("prov:wasDerivedFrom", message)]);
        }
        self.add(name, "prov:Entity", of.name.clone(), more)
    }

    fn invocation(&mut self, span: &Span, message: &str) -> String {
        let hash = format!("{:#018x}", span.code_hash);
        let code = vec![("rf:codeHash", literal(&hash))];
        let code = self.add(format!("code-{hash}"), "prov:Agent, prov:SoftwareAgent", span.actor_type.clone(), code);
        let key = &span.actor.key;
        let mut properties = vec![
            ("prov:startedAtTime", format!("{}^^xsd:dateTime", literal(time(Hlc(span.hlc))))),
            ("prov:wasAssociatedWith", code),
            ("prov:used", message.to_owned()),
            ("rf:set", literal(span.actor.set.as_deref().unwrap_or_default())),
            ("rf:key", literal(key.text.clone().unwrap_or_else(|| key.hash.to_string()))),
            ("rf:hlc", literal(span.hlc)),
            ("rf:node", literal(&span.node)),
        ];
        for (table, version) in &span.tables {
            let about = vec![("rf:version", version.to_string())];
            properties.push((
                "prov:used",
                self.add(format!("table-{}-{version}", part(table)), "prov:Entity", table.clone(), about),
            ));
        }
        let label = format!("{} {}", span.actor, span.message.name);
        self.add(format!("invocation-{:016x}", span.id), "prov:Activity", label, properties)
    }
}

pub(super) fn turtle(Explanation { published, steps, gaps, .. }: &Explanation) -> String {
    let (mut graph, mut cause) = (Graph::default(), None);
    for span in steps {
        let mut about = Vec::from_iter(span.trace.iter().map(|id| ("rf:trace", literal(id))));
        if let Sender::Session(session) = span.sender {
            let agent = graph.add(format!("session-{session}"), "prov:Agent", span.sender.to_string(), Vec::new());
            about.push(("prov:wasAttributedTo", agent));
        }
        let message = graph.message(format!("message-{:016x}", span.id), &span.message, cause.take(), about);
        cause = Some((graph.invocation(span, &message), message));
    }
    let (sent, publisher) = (&published.sent, steps.last().map_or(0, |span| span.id));
    let mut about =
        vec![("rf:topic", literal(sent.topic.as_deref().unwrap_or_default())), ("rf:hlc", literal(sent.hlc))];
    about.extend(gaps.iter().map(|gap| ("rf:gap", literal(gap))));
    graph.message(format!("published-{publisher:016x}-{}", sent.hlc), &sent.message, cause, about);
    PREFIXES.to_owned() + &graph.text
}
