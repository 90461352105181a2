use ringfleet_actor::reduction::reduction;

#[reduction]
pub struct Totals {
    #[reduce(mean)]
    pub heat: f64,
    pub peak: f64,
}

#[reduction(merge = add)]
pub struct Moments {
    #[reduce(sum)]
    pub count: u64,
}

fn main() {}
