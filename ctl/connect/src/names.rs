//! What a connector is called in Kafka and in a store, which tenants may share (C11).
//!
//! The tenant `default` has the names of release 5e14d803. Those of another tenant have its name, and a number that a restore keeps
//! and a later tenant of that name does not: the ID of a sink's topic, or for a source the tenant's generation.

use std::fmt::Display;

const TENANT_DEFAULT: &str = "default";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub cluster: &'a str,
    pub tenant: &'a str,
    pub connector: &'a str,
}

impl Names<'_> {
    pub(crate) fn is_default(&self) -> bool {
        self.tenant == TENANT_DEFAULT
    }

    /// The same connector as release 5e14d803 named it, unless that makes no difference.
    pub(crate) fn released(&self) -> Option<Self> {
        (!self.is_default()).then_some(Self { tenant: TENANT_DEFAULT, ..*self })
    }

    /// The consumer group and the transactional ID of a sink.
    pub(crate) fn sink_group(&self, topic_id: u64) -> String {
        self.group(format_args!("{topic_id:x}"))
    }

    pub(crate) fn source_group(&self, generation: u32) -> String {
        self.group(generation)
    }

    fn group(&self, id: impl Display) -> String {
        let Self { cluster, tenant, connector } = self;
        match *tenant {
            TENANT_DEFAULT => format!("ringfleet.{cluster}.{connector}"),
            _ => format!("ringfleet.{cluster}.{tenant}.{connector}.{id}"),
        }
    }

    /// The first folder of a Parquet sink. No connector's name has an underscore, so no folder lies within another.
    pub(crate) fn folder(&self, topic_id: u64) -> String {
        let Self { tenant, connector, .. } = self;
        match *tenant {
            TENANT_DEFAULT => format!("sinks/{connector}"),
            _ => format!("sinks/tenant_{tenant}/{connector}_{topic_id:x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_keeps_its_released_names_and_every_other_tenant_has_its_own() {
        let all =
            |names: Names<'_>, id: u32| [names.sink_group(id.into()), names.source_group(id), names.folder(id.into())];
        let [default, shop] = ["default", "shop"].map(|tenant| Names { cluster: "prod", tenant, connector: "out" });
        let released = ["ringfleet.prod.out", "ringfleet.prod.out", "sinks/out"];
        assert_eq!([all(default, 26), all(default, 27), all(shop.released().unwrap(), 26)], [released; 3]);
        assert!(default.released().is_none());
        let own = ["ringfleet.prod.shop.out.1a", "ringfleet.prod.shop.out.26", "sinks/tenant_shop/out_1a"];
        assert_eq!(all(shop, 26), own);
        assert!(all(shop, 27).iter().all(|name| !own.contains(&name.as_str())));
    }
}
