//! An nftables table that is always replaced as a whole.

use std::fmt;

use crate::{Error, system};

/// A table, and what this process knows about its contents.
#[derive(Debug)]
pub(crate) struct Table {
    /// `ip`, `ip6` or `inet`.
    family: &'static str,
    name: String,
    state: State,
}

#[derive(Debug)]
enum State {
    Unknown,
    Absent,
    /// `listing` is the kernel's listing just after the write, which is formatted differently from the script.
    Written {
        script: String,
        listing: Option<String>,
    },
}

impl Table {
    pub(crate) fn new(family: &'static str, name: &str) -> Self {
        Self { family, name: name.to_owned(), state: State::Unknown }
    }

    /// Whether the table is known to hold the `desired` script, or to be absent if that is `None`.
    pub(crate) fn is_current(&self, desired: Option<&str>) -> bool {
        match &self.state {
            State::Unknown => false,
            State::Absent => desired.is_none(),
            State::Written { script, .. } => desired == Some(script.as_str()),
        }
    }

    /// Deletes the table and runs `script` in one transaction, so that each packet sees either the old or the new
    /// rules.
    pub(crate) async fn replace(&mut self, script: String) -> Result<(), Error> {
        self.state = State::Unknown;
        // Adding first lets the deletion succeed when there is no table.
        system::set_rules(&format!("add table {self}\ndelete table {self}\n{script}")).await?;
        self.state = State::Written { script, listing: self.listing().await? };
        Ok(())
    }

    pub(crate) async fn delete(&mut self) -> Result<(), Error> {
        self.state = State::Unknown;
        if self.listing().await?.is_some() {
            system::set_rules(&format!("delete table {self}\n")).await?;
        }
        self.state = State::Absent;
        Ok(())
    }

    /// Whether the table has changed since it was written. If so, it is no longer current.
    pub(crate) async fn detect_drift(&mut self) -> Result<bool, Error> {
        let State::Written { listing, .. } = &self.state else { return Ok(false) };
        let has_drifted = listing.is_none() || self.listing().await? != *listing;
        if has_drifted {
            self.state = State::Unknown;
        }
        Ok(has_drifted)
    }

    /// The table without its counters' values; `None` if it does not exist.
    async fn listing(&self) -> Result<Option<String>, Error> {
        system::list_table(self.family, &self.name).await
    }
}

impl fmt::Display for Table {
    /// Formats the table as nft commands name it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.family, self.name)
    }
}
