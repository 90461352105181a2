//! Tenants, grants and the quotas of credentials. A refused request changes nothing.

use crate::command::Outcome;
use crate::credentials::{check_holder, check_rate};
use crate::sets::{SetRecord, list};
use crate::state::ClusterState;
use crate::validate;
use ringfleet_abi::border::{GRANTS_MAX, GUESTS_MAX};
use ringfleet_control::credentials::{Holder, RATE_LIMITS_MAX};
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::limits::MEMBERS_MAX;
use ringfleet_control::tenants::{Quota, TENANTS_MAX, TenantChange, TenantSpec, tenant_of};
use ringfleet_control::{Refusal, RefusalCode, Role, SetChange};
use std::collections::BTreeSet;

/// Tenants in the life of a cluster. A node numbers all that it meets, in 16 bits.
const CREATED_MAX: u16 = 60_000;

fn bad<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::BadRequest, message))
}

fn full<T>(limit: usize, what: &str) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::LimitExceeded, format!("the limit of {limit} {what} is reached")))
}

impl ClusterState {
    pub(crate) fn change_tenants(&mut self, index: u64, change: &TenantChange) -> Result<Outcome, Refusal> {
        self.check_enforced()?;
        let change = match change {
            TenantChange::Apply(spec) => self.apply_tenant(index, spec),
            TenantChange::Delete { name } => self.delete_tenant(index, name),
            TenantChange::Grant { set, to, is_granted } => self.grant(index, set, to, *is_granted),
            TenantChange::Quota { holder, quota } => self.limit_operator(holder, *quota),
        }?;
        Ok(Outcome::Set { set: 0, change, index })
    }

    fn apply_tenant(&mut self, index: u64, spec: &TenantSpec) -> Result<SetChange, Refusal> {
        let name = &spec.name;
        validate::tenant(name)?;
        check_rate(spec.messages_per_s)?;
        self.check_bounded(spec.quota, self.sets().filter(|set| set.tenant() == name))?;
        if spec.nodes.len() > MEMBERS_MAX {
            return full(MEMBERS_MAX, "nodes of a tenant");
        }
        for node in &spec.nodes {
            validate::name("node name", node)?;
            if let Some(other) = self.tenants.nodes.get(node).filter(|other| *other != name) {
                return bad(format!("node `{node}` is reserved for tenant `{other}`"));
            }
            if !self.tenants.nodes.contains_key(node) && self.members().all(|member| member.name != *node) {
                let known = list(self.members().map(|member| member.name.as_str()).collect());
                let message = format!("there is no node `{node}`; known nodes: {known}");
                return Err(Refusal::new(RefusalCode::UnknownNode, message));
            }
        }
        let is_new = self.check_tenant(name).is_err();
        if is_new && self.tenants.by_name.len() >= TENANTS_MAX {
            return full(TENANTS_MAX, "tenants");
        }
        if is_new && self.tenants.created >= CREATED_MAX {
            return full(CREATED_MAX.into(), "tenants in the life of a cluster");
        }
        if is_new {
            self.tenants.created += 1;
            // From the first one on, the clients of `default` get a directory of their own.
            self.borders_changed(index);
        }
        let before = self.tenants.by_name.insert(name.clone(), spec.clone());
        self.follow_tenant(index, name);
        Ok(match before {
            _ if is_new => SetChange::Created,
            Some(before) if before == *spec => SetChange::Unchanged,
            _ => SetChange::Changed,
        })
    }

    fn delete_tenant(&mut self, index: u64, name: &str) -> Result<SetChange, Refusal> {
        self.check_tenant(name)?;
        if name == TENANT_DEFAULT {
            return bad(format!("the tenant `{TENANT_DEFAULT}` cannot be deleted"));
        }
        let all = self.sets().map(SetRecord::name).chain(self.topics.names()).chain(self.tables.names());
        let left: BTreeSet<&str> = all.filter(|it| tenant_of(it) == name).collect();
        if !left.is_empty() {
            return bad(format!("tenant `{name}` has sets, topics or tables; delete these first: {}", list(left)));
        }
        self.tenants.by_name.remove(name);
        self.tenants.quotas.retain(|(holder, _)| tenant_of(&holder.name) != name);
        self.tenants.grants.values_mut().for_each(|guests| _ = guests.remove(name));
        self.borders_changed(index);
        self.follow_tenant(index, name);
        Ok(SetChange::Changed)
    }

    /// Puts a tenant's rate and nodes into effect.
    fn follow_tenant(&mut self, index: u64, name: &str) {
        let spec = self.tenants.by_name.get(name).cloned().unwrap_or_default();
        self.credentials.limit_tenant(index, name, spec.messages_per_s);
        let before = self.tenants.nodes.clone();
        self.tenants.nodes.retain(|_, tenant| tenant != name);
        self.tenants.nodes.extend(spec.nodes.into_iter().map(|node| (node, name.to_owned())));
        if self.tenants.nodes != before {
            // As after a drain: the leader moves the shards that must leave.
            self.sets.values_mut().for_each(|set| set.placement.live = true);
            self.capacity_added(index);
            self.place_pending(index);
        }
    }

    fn grant(&mut self, index: u64, name: &str, to: &str, is_granted: bool) -> Result<SetChange, Refusal> {
        let set = self.active_set(name)?;
        self.check_tenant(to)?;
        if tenant_of(name) == to {
            return bad(format!("set `{name}` belongs to tenant `{to}`"));
        }
        let mut guests = self.tenants.grants.get(&set).cloned().unwrap_or_default();
        if guests.contains(to) == is_granted {
            return Ok(SetChange::Unchanged);
        }
        if !is_granted {
            guests.remove(to);
        } else if guests.len() >= GUESTS_MAX {
            return full(GUESTS_MAX, "grants of one set");
        } else if self.tenants.grants.values().map(BTreeSet::len).sum::<usize>() >= GRANTS_MAX {
            return full(GRANTS_MAX, "grants");
        } else {
            guests.insert(to.to_owned());
        }
        self.tenants.grants.insert(set, guests);
        self.borders_changed(index);
        Ok(SetChange::Changed)
    }

    fn limit_operator(&mut self, holder: &Holder, quota: Quota) -> Result<SetChange, Refusal> {
        check_holder(holder)?;
        self.check_tenant(tenant_of(&holder.name))?;
        if holder.role != Role::Operator {
            return bad(format!(
                "only operators create sets, not a {}; `credential limit` bounds its rate",
                holder.role
            ));
        }
        self.check_bounded(quota, self.sets_of_creator(holder))?;
        let before = self.tenants.quota_of(holder).unwrap_or_default();
        let quotas = &mut self.tenants.quotas;
        match (quotas.binary_search_by(|(limited, _)| limited.cmp(holder)), quota == Quota::default()) {
            (Ok(at), true) => drop(quotas.remove(at)),
            (Ok(at), false) => quotas[at].1 = quota,
            (Err(_), true) => {}
            (Err(_), false) if quotas.len() >= RATE_LIMITS_MAX => return full(RATE_LIMITS_MAX, "quotas of operators"),
            (Err(at), false) => quotas.insert(at, (holder.clone(), quota)),
        }
        Ok(if before == quota { SetChange::Unchanged } else { SetChange::Changed })
    }
}
