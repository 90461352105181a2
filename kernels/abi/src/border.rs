//! Whose a set is, as devices know it (C11). See `docs/internals/tenants.md`.

/// Tenants that one set can be granted to.
pub const GUESTS_MAX: usize = 8;
/// Grants of all sets together. Each takes a place in a GPU's table of tags.
pub const GRANTS_MAX: usize = 256;
/// The number of no tenant.
pub const TENANT_NONE: u16 = u16::MAX;

/// Who reaches a set, and how far it may grow. Each node numbers the tenants for itself; `default` is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Border {
    /// Its tenant, whose handlers find it by the tag of its name.
    pub tenant: u16,
    /// The tenants that it is granted to. The other places have [`TENANT_NONE`].
    pub guests: [u16; GUESTS_MAX],
    /// The tag of `TENANT/NAME`, by which their handlers find it.
    pub guest_tag: u32,
    /// Actors that one shard may hold, if that is less than the device allows.
    pub actors_per_shard: u32,
}

impl Border {
    /// That of a set of which nothing was said.
    pub const DEFAULT: Self =
        Self { tenant: 0, guests: [TENANT_NONE; GUESTS_MAX], guest_tag: 0, actors_per_shard: u32::MAX };

    /// The tenants that it is granted to.
    pub fn guests(&self) -> impl Iterator<Item = u16> + use<> {
        self.guests.into_iter().filter(|guest| *guest != TENANT_NONE)
    }

    pub(crate) fn words(&self) -> [u64; 3] {
        let [first, second]: [u64; 2] = bytemuck::cast(self.guests);
        [u64::from(self.guest_tag) | u64::from(self.actors_per_shard) << 32, first, second]
    }

    pub(crate) fn parse(tenant: u16, [numbers, first, second, ..]: [u64; 7]) -> Option<Self> {
        let (guests, guest_tag, actors_per_shard) =
            (bytemuck::cast([first, second]), numbers as u32, (numbers >> 32) as u32);
        (tenant != TENANT_NONE).then_some(Self { tenant, guests, guest_tag, actors_per_shard })
    }
}

/// Where the search for a tenant's tag begins, before it is cut to the table. Device twin: `set_by_tag` in `kernels/device/send.cuh`.
#[must_use]
#[inline]
pub const fn tag_home(tag: u32, tenant: u16) -> u32 {
    tag.wrapping_add(tenant as u32 * 37)
}
