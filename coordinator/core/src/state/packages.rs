//! The records and queries about uploaded types.

use super::ClusterState;
use crate::outcome::Outcome;
use crate::packages::{Context, Network, PackageCommand, Packages};
use crate::placement::Placement;
use ringfleet_control::history::{ConversionReport, TypeHistory};
use ringfleet_control::packages::{PackageBytes, PackageReport, PackageViews, UploadedType};
use ringfleet_control::{Refusal, TypeReport};

impl ClusterState {
    pub(super) fn with_packages<T>(
        &mut self,
        index: u64,
        call: impl FnOnce(&mut Packages, &mut Context<'_>) -> T,
    ) -> T {
        let Self { rules, changes, placement, groups, tables, topics, security, .. } = self;
        let (rules, tenants, has_had_programs) = (*rules, security.tenants(), security.has_had_programs());
        let mut cx = Context { index, rules, changes, placement, groups, tables, tenants, topics, has_had_programs };
        call(&mut self.packages, &mut cx)
    }

    pub(super) fn network(&self) -> Network<'_> {
        Network { placement: &self.placement, tenants: self.security.tenants() }
    }

    pub(super) fn execute_package(&mut self, index: u64, command: &PackageCommand) -> Result<Outcome, Refusal> {
        match command {
            PackageCommand::Requested(verb) => {
                self.with_packages(index, |packages, cx| packages.requested(verb, cx))?;
                Ok(Outcome::Requested { index })
            }
            PackageCommand::Reported { incarnation, reports } => {
                self.packages.reported(*incarnation, reports, &self.placement);
                Ok(Outcome::Done)
            }
            PackageCommand::Converted(report) => {
                self.packages.converted(report, &self.placement, &self.groups);
                Ok(Outcome::Done)
            }
        }
    }

    pub(super) fn advance_packages(&mut self, index: u64) {
        if self.advance_switches(index) {
            self.placement.capacity_added(index);
            self.with_placement(index, Placement::place_pending);
            // A shard that was placed may begin a recovery again, or end a conversion.
            self.with_groups(index, crate::groups::Groups::fence);
            self.advance_switches(index);
        }
    }

    /// All uploaded types, or the one with this name.
    #[must_use]
    pub fn uploaded_types(&self, only: Option<&str>) -> Vec<UploadedType> {
        self.packages.infos(only, &self.placement, &self.groups)
    }

    /// Whether a tenant may see and use an actor type.
    #[must_use]
    pub fn is_type_for(&self, name: &str, tenant: &str) -> bool {
        self.packages.is_for(name, tenant)
    }

    /// What nodes are to hold, if that is newer than the version at hand.
    #[must_use]
    pub fn package_views(&self, have: u64) -> Option<PackageViews> {
        self.packages.views(have)
    }

    /// The package with this digest.
    #[must_use]
    pub fn package(&self, digest: &str) -> Option<PackageBytes> {
        self.packages.with_digest(digest)
    }

    /// The package of a retained version.
    ///
    /// # Errors
    /// There is no such type or version.
    pub fn retained_package(&self, name: &str, version: u32) -> Result<PackageBytes, Refusal> {
        self.packages.retained(name, version)
    }

    /// What the states of an uploaded type have been through. `None` while a node does not follow histories, except during a switch.
    #[must_use]
    pub fn type_history(&self, name: &str) -> Option<TypeHistory> {
        self.packages.history(name, &self.placement, &self.groups)
    }

    /// Whether a node's report on a checkpoint would change the state.
    #[must_use]
    pub fn is_conversion_news(&self, report: &ConversionReport) -> bool {
        self.packages.is_conversion_news(report, &self.placement, &self.groups)
    }

    /// The sets of the type that is being switched under this ticket, and the messages that they would no longer handle as `next`.
    #[must_use]
    pub fn unhandled_by(&self, ticket: u64, next: &TypeReport) -> Option<(Vec<String>, Vec<String>)> {
        self.packages.unhandled(ticket, next, &self.placement)
    }

    /// Whether a node's report would change the state.
    #[must_use]
    pub fn is_package_news(&self, incarnation: u64, report: &PackageReport) -> bool {
        self.packages.is_news(incarnation, report)
    }
}
