//! The results of all vertices, for the terminal and as a CSV file.

use ringfleet_app_actors::graph::UNREACHED;
use ringfleet_app_actors::graph::range::Vertex;
use ringfleet_commands::out::{Table, escape_controls, thousands};
use ringfleet_config::error::CtlResult;

use crate::driver::output::Folder;

/// The vertices that are listed.
const TOP: usize = 10;

/// Everything by vertex.
pub(super) struct Results<'a> {
    pub names: &'a [String],
    pub source: u32,
    pub vertices: &'a [Vertex],
    /// The lowest vertex of each weak component.
    pub roots: &'a [u32],
}

impl Results<'_> {
    /// Results come from a cluster, so a wrong one must not panic before the checks name it.
    fn name(&self, vertex: u32) -> &str {
        self.names.get(vertex as usize).map_or("?", String::as_str)
    }

    fn depth(vertex: &Vertex) -> Option<u32> {
        (vertex.depth != UNREACHED).then_some(vertex.depth)
    }

    fn components(&self, mut labels: Vec<u32>) -> String {
        labels.sort_unstable();
        let components = || labels.chunk_by(|a, b| a == b);
        let (size, label) = components().rev().map(|it| (it.len(), it[0])).max_by_key(|it| it.0).unwrap_or_default();
        let (count, size, name) = (thousands(components().count() as u64), thousands(size as u64), self.name(label));
        format!("{count}; the largest has {size} vertices, from {}", escape_controls(name))
    }

    pub(super) fn text(&self) -> String {
        let mut order: Vec<(u32, &Vertex)> = (0..).zip(self.vertices).collect();
        order.sort_by(|a, b| b.1.rank.total_cmp(&a.1.rank));
        let mut table = Table::new(&["VERTEX", "RANK", "PRODUCT", "DEPTH"]);
        for (number, vertex) in order.into_iter().take(TOP) {
            let depth = Self::depth(vertex).map_or("-".to_owned(), |depth| depth.to_string());
            let name = escape_controls(self.name(number));
            table.row([name, format!("{:.6}", vertex.rank), format!("{:.6}", vertex.product), depth]);
        }
        let depths = || self.vertices.iter().filter_map(Self::depth);
        format!(
            "{}\nsearch             {} vertices within {} edges of {}\nstrong components  {}\nweak components    {}\n",
            table.render(),
            thousands(depths().count() as u64),
            depths().max().unwrap_or(0),
            escape_controls(self.name(self.source)),
            self.components(self.vertices.iter().map(|vertex| vertex.component).collect()),
            self.components(self.roots.to_vec())
        )
    }

    pub(super) fn save(&self, folder: &Folder) -> CtlResult {
        folder.write_csv("vertices.csv", |csv| {
            csv.header("vertex rank product depth strong_component weak_component")?;
            for ((number, vertex), root) in (0..).zip(self.vertices).zip(self.roots) {
                let [name, strong, weak] = [number, vertex.component, *root].map(|vertex| self.name(vertex));
                let depth = Self::depth(vertex).map(|depth| depth.to_string()).unwrap_or_default();
                let [rank, product] = [vertex.rank, vertex.product].map(|value| format!("{value:?}"));
                csv.row(&[&name, &rank, &product, &depth, &strong, &weak])?;
            }
            Ok(())
        })
    }
}
