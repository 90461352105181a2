//! What tells a tenant or a set from an earlier one of the same name (C11). See `docs/internals/tenants.md`.

wire! {
    /// The history of a tenant's name. A tenant from before rules 4 has none, which means the default.
    #[derive(Default)]
    pub struct TenantIdentity {
        /// The name.
        pub name: String,
        /// Of the tenant that has the name now, for the [`Lineage`] of its sets; 0 if it has none, or there is no such tenant.
        pub id: u64,
        /// How many tenants of this name were deleted.
        pub deletions: u32,
        /// When the last one was, in milliseconds since 1970.
        pub deleted_ms: u64,
    }
}

impl TenantIdentity {
    /// The number of the present or next tenant of this name, from 1.
    #[must_use]
    pub const fn generation(&self) -> u32 {
        self.deletions.saturating_add(1)
    }
}

exported! {
    /// Tells a set from others of its name. A restore keeps it, unlike the set's id. A set from before rules 4 has the default.
    #[derive(Copy, Default)]
    pub struct Lineage {
        /// The [`TenantIdentity::id`] of the tenant that created it.
        pub tenant: u64,
        /// Differs between records and between clusters.
        pub set: u64,
    }
}

impl Lineage {
    /// Whether it is that of a set from before rules 4.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The name under which the store has the provenance of the set with this full name. No set's name has an `@`.
    #[must_use]
    pub fn qualify(self, name: &str) -> String {
        if self.is_default() { name.to_owned() } else { format!("{name}@{:x}.{:x}", self.tenant, self.set) }
    }

    /// The inverse of [`Self::qualify`].
    #[must_use]
    pub fn split(qualified: &str) -> Option<(&str, Self)> {
        let Some((name, lineage)) = qualified.split_once('@') else { return Some((qualified, Self::default())) };
        let ((tenant, set), number) = (lineage.split_once('.')?, |hex| u64::from_str_radix(hex, 16).ok());
        Some((name, Self { tenant: number(tenant)?, set: number(set)? }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_qualified_name_has_its_lineage_and_that_of_an_older_set_is_its_name() {
        let lineage = Lineage { tenant: 0x1f, set: 0xabc };
        assert_eq!([lineage, Lineage::default()].map(|it| it.qualify("shop/a.b")), ["shop/a.b@1f.abc", "shop/a.b"]);
        for lineage in [lineage, Lineage { tenant: 0, set: u64::MAX }, Lineage::default()] {
            assert_eq!(Lineage::split(&lineage.qualify("shop/a.b")), Some(("shop/a.b", lineage)));
        }
        assert_eq!(["a@", "a@1", "a@1.x"].map(Lineage::split), [None; 3]);
    }
}
