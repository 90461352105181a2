//! A CSV file that `load --producer` reads again and again. Each row has a counter of its own, so an export shows which were taken.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::site::{ADMIN, SHOP, Site};

const SET: &str = "ledger";
/// More than a run has rows.
const ROOMY: usize = 5000;
const TIGHT: usize = 8;

/// Amounts by key.
type Rows = BTreeMap<u64, u64>;

#[derive(Default)]
pub struct Ledger {
    /// The file, without its header.
    text: String,
    /// What its writer has yet to add to the last line.
    unwritten: String,
    taken: Rows,
    /// Whether the set's limit is [`TIGHT`].
    is_full: bool,
}

impl Ledger {
    fn rows(&self, whole_lines: bool) -> Rows {
        let lines = self.text.split_inclusive('\n').filter(|line| !whole_lines || line.ends_with('\n'));
        let cells = lines.map(|line| line.trim_end().split_once(',').unwrap());
        cells.map(|(key, amount)| (key.parse().unwrap(), amount.parse().unwrap())).collect()
    }
}

impl Site {
    /// Ends the last line, and adds so many.
    fn append(&mut self, team: usize, count: usize) {
        let amounts = Vec::from_iter((0..count).map(|_| 1000 + self.pick(9000)));
        let ledger = &mut self.teams[team].ledger;
        ledger.text += &std::mem::take(&mut ledger.unwritten);
        for (key, amount) in (ledger.text.lines().count()..).zip(amounts) {
            ledger.text += &format!("{key},{amount}\n");
        }
    }

    async fn limit(&mut self, team: usize, max_actors: usize) -> Result<()> {
        self.teams[team].ledger.is_full = max_actors == TIGHT;
        self.write_set(SET, "counter", "number", max_actors)?;
        self.apply_set(team, SET).await
    }

    /// The producer's position goes with its set.
    async fn begin_anew(&mut self, team: usize, max_actors: usize) -> Result<()> {
        self.delete(team, SET).await?;
        self.teams[team].ledger.taken.clear();
        self.limit(team, max_actors).await
    }

    async fn applied(&self, team: usize) -> Result<Rows> {
        let rows = self.json(team, "export ledger --format jsonl").await?;
        ensure!(rows.iter().all(|row| row["adds"] == 1), "a row was not applied once: {rows:?}");
        Ok(rows.iter().filter_map(|row| row["key"].as_u64().zip(row["total"].as_u64())).collect())
    }

    async fn load(&mut self, team: usize, whole_lines: bool) -> Result<()> {
        let ledger = &self.teams[team].ledger;
        self.write("rows.csv", format!("key,amount\n{}", ledger.text))?;
        let flag = if whole_lines { " --whole-lines" } else { "" };
        let (args, mut ended) = (format!("load ledger Add rows.csv --producer nightly{flag}"), None);
        let has_ended = async || {
            let ended = ended.insert(self.ctl(team, &args).await?);
            // The nodes may not have a raised limit yet.
            Ok(ledger.is_full || !(ended.code == 1 && ended.stderr.contains("shard_full")))
        };
        self.cluster.until("room for the rows", has_ended).await?;
        let (rows, applied, ended) = (ledger.rows(whole_lines), self.applied(team).await?, ended.unwrap());

        let is_within = |some: &Rows, all: &Rows| some.iter().all(|(key, amount)| all.get(key) == Some(amount));
        let (code, fits) = if !is_within(&ledger.taken, &rows) {
            (3, applied == ledger.taken)
        } else if ledger.is_full {
            (1, is_within(&ledger.taken, &applied) && is_within(&applied, &rows))
        } else {
            (0, applied == rows)
        };
        let wrong = Vec::from_iter(rows.iter().filter(|(key, amount)| applied.get(key) != Some(amount)));
        ensure!(
            ended.code == code && fits,
            "a load that must exit with {code} has left {} actors for {} rows, without {wrong:?}: {ended:?}",
            applied.len(),
            rows.len()
        );
        self.teams[team].ledger.taken = applied;
        Ok(())
    }

    async fn make_room(&mut self, team: usize) -> Result<()> {
        if self.teams[team].ledger.is_full || !self.teams[team].sets.contains(SET) {
            self.limit(team, ROOMY).await?;
        }
        Ok(())
    }

    pub async fn grow(&mut self, team: usize, whole_lines: bool) -> Result<()> {
        self.make_room(team).await?;
        let (count, cut) = (2 + self.pick(6), 1 + self.pick(4));
        self.append(team, count);
        let ledger = &mut self.teams[team].ledger;
        ledger.unwritten = ledger.text.split_off(ledger.text.len() - cut);
        self.load(team, whole_lines).await?;
        if !whole_lines {
            // If only the line break was missing, no row has changed.
            self.append(team, 1);
            self.load(team, false).await?;
            if cut > 1 {
                self.begin_anew(team, ROOMY).await?;
            }
        }
        Ok(())
    }

    pub async fn edit(&mut self, team: usize) -> Result<()> {
        self.make_room(team).await?;
        self.append(team, 2);
        self.load(team, false).await?;
        let (text, key) = (self.teams[team].ledger.text.clone(), self.pick(self.teams[team].ledger.taken.len()));
        let edited = |(at, line)| if at == key { format!("{key},1\n") } else { format!("{line}\n") };
        self.teams[team].ledger.text = text.lines().enumerate().map(edited).collect();
        self.append(team, 1);
        self.load(team, false).await?;
        self.teams[team].ledger.text = text;
        Ok(())
    }

    pub async fn overfill(&mut self, team: usize) -> Result<()> {
        self.begin_anew(team, TIGHT).await?;
        let count = 3 * TIGHT + self.pick(20);
        self.append(team, count);
        self.load(team, false).await?;
        if team == SHOP {
            self.must(ADMIN, "tenant apply shop --actors 1000").await?;
            self.write_set(SET, "counter", "number", ROOMY)?;
            let raised = self.ctl(team, "apply -f set.yaml").await?;
            ensure!(raised.code == 3 && raised.stderr.contains("quota"), "beyond its quota: {raised:?}");
            self.load(team, false).await?;
            self.must(ADMIN, "tenant apply shop").await?;
        }
        Ok(())
    }

    pub async fn audit_ledger(&mut self, team: usize) -> Result<()> {
        if self.teams[team].ledger.is_full {
            self.make_room(team).await?;
            self.load(team, false).await?;
        } else if self.teams[team].sets.contains(SET) {
            let (applied, taken) = (self.applied(team).await?, &self.teams[team].ledger.taken);
            ensure!(applied == *taken, "the ledger has {applied:?}, not {taken:?}");
        }
        Ok(())
    }
}
