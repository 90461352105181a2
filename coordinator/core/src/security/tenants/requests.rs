//! Tenants, grants and the quotas of credentials. A refused request changes nothing.

use super::Tenants;
use super::quotas::check_bounded;
use crate::names::list;
use crate::outcome::{bad, refuse};
use crate::placement::{SetRecord, Sets};
use crate::security::credentials::{check_holder, check_rate};
use crate::security::{Context, Credentials};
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

fn full<T>(limit: usize, what: &str) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::LimitExceeded, format!("the limit of {limit} {what} is reached")))
}

impl Tenants {
    /// A tenant's rate is enforced with those of the `credentials`.
    pub(crate) fn change(
        &mut self,
        change: &TenantChange,
        credentials: &mut Credentials,
        cx: &mut Context<'_>,
    ) -> Result<SetChange, Refusal> {
        let (name, change) = match change {
            TenantChange::Apply(spec) => (&spec.name, self.apply(spec, cx)?),
            TenantChange::Delete { name } => (name, self.delete(name, cx)?),
            TenantChange::Grant { set, to, is_granted } => return self.grant(set, to, *is_granted, cx),
            TenantChange::Quota { holder, quota } => return self.limit_operator(holder, *quota, cx.placement.sets()),
        };
        if change == SetChange::Created {
            self.begin_identity(name, credentials, cx);
        } else if !self.by_name.contains_key(name) {
            self.end_identity(name, credentials, cx);
        }
        let spec = self.by_name.get(name).cloned().unwrap_or_default();
        credentials.limit_tenant(cx.index, name, spec.messages_per_s);
        self.nodes.retain(|_, tenant| tenant != name);
        self.nodes.extend(spec.nodes.into_iter().map(|node| (node, name.clone())));
        Ok(change)
    }

    fn apply(&mut self, spec: &TenantSpec, cx: &mut Context<'_>) -> Result<SetChange, Refusal> {
        let name = &spec.name;
        validate::tenant(name)?;
        check_rate(spec.messages_per_s)?;
        check_bounded(spec.quota, cx.placement.sets().all().filter(|set| set.tenant() == name))?;
        if spec.nodes.len() > MEMBERS_MAX {
            return full(MEMBERS_MAX, "nodes of a tenant");
        }
        for node in &spec.nodes {
            validate::name("node name", node)?;
            if let Some(other) = self.nodes.get(node).filter(|other| *other != name) {
                return bad(format!("node `{node}` is reserved for tenant `{other}`"));
            }
            if !self.nodes.contains_key(node) && cx.placement.members().all().all(|member| member.name != *node) {
                let known = list(cx.placement.members().all().map(|member| member.name.as_str()).collect());
                return refuse(RefusalCode::UnknownNode, format!("there is no node `{node}`; known nodes: {known}"));
            }
        }
        let is_new = self.check_exists(name).is_err();
        if is_new && self.by_name.len() >= TENANTS_MAX {
            return full(TENANTS_MAX, "tenants");
        }
        if is_new && self.created >= CREATED_MAX {
            return full(CREATED_MAX.into(), "tenants in the life of a cluster");
        }
        if is_new {
            self.check_name_reusable(name, cx)?;
            self.created += 1;
            // From the first one on, the clients of `default` get a directory of their own.
            self.borders_changed(cx.index, cx.changes);
        }
        let before = self.by_name.insert(name.clone(), spec.clone());
        Ok(match before {
            _ if is_new => SetChange::Created,
            Some(before) if before == *spec => SetChange::Unchanged,
            _ => SetChange::Changed,
        })
    }

    fn delete(&mut self, name: &str, cx: &mut Context<'_>) -> Result<SetChange, Refusal> {
        self.check_exists(name)?;
        if name == TENANT_DEFAULT {
            return bad(format!("the tenant `{TENANT_DEFAULT}` cannot be deleted"));
        }
        let all = cx.placement.sets().all().map(SetRecord::name).chain(cx.names.iter().copied());
        let left: BTreeSet<&str> = all.filter(|it| tenant_of(it) == name).collect();
        if !left.is_empty() {
            return bad(format!("tenant `{name}` has sets, topics or tables; delete these first: {}", list(left)));
        }
        self.by_name.remove(name);
        self.quotas.retain(|(holder, _)| tenant_of(&holder.name) != name);
        self.grants.values_mut().for_each(|guests| _ = guests.remove(name));
        self.drop_awaited(|set, guest| tenant_of(set) == name || guest == name);
        self.awaited_creators.retain(|set, _| tenant_of(set) != name);
        self.borders_changed(cx.index, cx.changes);
        Ok(SetChange::Changed)
    }

    fn grant(&mut self, name: &str, to: &str, is_granted: bool, cx: &mut Context<'_>) -> Result<SetChange, Refusal> {
        if !is_granted && self.drop_awaited(|set, guest| (set, guest) == (name, to)) {
            return Ok(SetChange::Changed);
        }
        let set = cx.placement.sets().active(name)?;
        self.check_exists(to)?;
        if tenant_of(name) == to {
            return bad(format!("set `{name}` belongs to tenant `{to}`"));
        }
        let mut guests = self.grants.get(&set).cloned().unwrap_or_default();
        if guests.contains(to) == is_granted {
            return Ok(SetChange::Unchanged);
        }
        if !is_granted {
            guests.remove(to);
        } else if guests.len() >= GUESTS_MAX {
            return full(GUESTS_MAX, "grants of one set");
        } else if self.grant_count() >= GRANTS_MAX {
            return full(GRANTS_MAX, "grants");
        } else {
            guests.insert(to.to_owned());
        }
        self.grants.insert(set, guests);
        self.borders_changed(cx.index, cx.changes);
        Ok(SetChange::Changed)
    }

    fn limit_operator(&mut self, holder: &Holder, quota: Quota, sets: &Sets) -> Result<SetChange, Refusal> {
        check_holder(holder)?;
        self.check_exists(tenant_of(&holder.name))?;
        if holder.role != Role::Operator {
            return bad(format!(
                "only operators create sets, not a {}; `credential limit` bounds its rate",
                holder.role
            ));
        }
        check_bounded(quota, self.sets_of_creator(holder, sets))?;
        let before = self.quota_of(holder).unwrap_or_default();
        let quotas = &mut self.quotas;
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
