//! Operations on the store: a move to another one, and a new key. Each removes what the product says is no longer needed.

use std::time::Duration;

use super::driver::Driver;
use super::shell::During;

impl Driver {
    /// Begins a move, or finishes the one that has begun. Other operations may come between.
    pub async fn move_store(&mut self) -> Result<(), String> {
        if self.new_store.is_none() {
            let location = self.site.new_location();
            self.move_groups(&location).await?;
            self.new_store = Some(location);
            if self.has_crash || self.one_in(2) {
                return Ok(());
            }
        }
        self.retire_store().await
    }

    async fn move_groups(&self, location: &str) -> Result<(), String> {
        self.shell.run(&self.admin(), &format!("checkpoint create --move-to {location} --timeout 2m")).await?;
        Ok(())
    }

    /// Restarts the nodes with the new store, and destroys the old one.
    pub async fn retire_store(&mut self) -> Result<(), String> {
        let Some(new) = self.new_store.take() else { return Ok(()) };
        // What was created meanwhile is in the nodes' own store.
        self.move_groups(&new).await?;
        self.terminate(&self.site.hosts()).await?;
        let old = self.site.node_store.replace(new);
        self.shell.note(format_args!("the store {old} is destroyed"));
        self.site.destroy_store(&old);
        self.start_all().await
    }

    pub async fn rotate_key(&mut self) -> Result<(), String> {
        if !self.site.is_encrypted() {
            return Ok(());
        }
        self.site.add_key().during("adding a key")?;
        let admin = self.admin();
        match self.shell.run(&admin, "store encrypt").await {
            // It may ask which of two stores is meant.
            Err(failed) if failed.exit == 2 && self.new_store.is_some() => return Ok(()),
            encrypted => encrypted?,
        };
        let listed = self.shell.query(&admin, "store keys").await?;
        let held = listed.as_array().into_iter().flatten().filter(|row| row["in_key_file"] == true);
        let kept: Vec<bool> = held.map(|row| row["removable"] != true).collect();
        self.shell.note(format_args!("of the keys in the file, these are kept: {kept:?}"));
        self.site.keep_keys(&kept).during("removing keys")?;
        // Nodes read the file every second.
        self.shell.env.sleep(Duration::from_millis(1_500)).await;
        Ok(())
    }
}
