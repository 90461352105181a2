//! Five queries of the NEXMark benchmark, over a stream of people, auctions and bids. Each publishes its rows to a topic.
//!
//! ```text
//!          Person, Auction
//!   client ---------------> seller ---------------------------> q3, q8
//!      |   Auction, Bid,             Sold
//!      |   Watermark (broadcast)   +--------> category -------> q4
//!      +------------------> lot ---+ Counted, Bid
//!      |                           +--------> window ---------> q5, q7
//!      +--------------------- Expected --------^
//! ```
//!
//! | Query | Rows |
//! |---|---|
//! | q3 | Auctions in category 10 whose seller lives in Oregon, Idaho or California |
//! | q4 | The average winning price in each category |
//! | q5 | The auctions with the most bids in each window of 10 s, sliding by 2 s |
//! | q7 | The highest bids in each tumbling window of 10 s |
//! | q8 | People who registered and opened an auction in the same tumbling window |
//!
//! Time is event time. The client sends events in its order, and every 2 s of it broadcasts a [`Watermark`](lot::Watermark),
//! which reaches each lot behind the bids that precede it. The client also tells each window how many bids it covers, so a window
//! knows when the last lot has reported. The rows therefore do not depend on the order in which actors run.

pub mod category;
pub mod events;
pub mod generator;
pub mod lot;
pub mod plan;
pub mod results;
pub mod seller;
pub mod serial;
pub mod v2;
pub mod window;

/// The manifests of this application.
pub const SETS_YAML: &str = include_str!("../../sets/nexmark.yaml");

/// The length of a window.
pub const WINDOW_MS: u64 = 10_000;
/// The step of the sliding windows, and the interval of watermarks.
pub const SLIDE_MS: u64 = 2_000;
/// The steps that one window covers.
pub const PANES: usize = (WINDOW_MS / SLIDE_MS) as usize;

#[cfg(test)]
mod tests {
    use ringfleet_actor::prelude::*;
    use ringfleet_actor::testing::TestRuntime;

    use super::category::{AVERAGES, Category};
    use super::events::Event;
    use super::generator::Generator;
    use super::lot::{Lot, Watermark};
    use super::results::Results;
    use super::seller::{LOCAL_ITEMS, NEW_SELLERS, Seller};
    use super::window::{Expected, HIGHEST_BIDS, HOT_ITEMS, Window};
    use super::{plan, serial};

    #[test]
    fn the_actors_publish_the_serial_rows_and_lots_and_windows_stop() {
        let events: Vec<Event> = Generator::new(7).take(12_000).collect();
        let mut runtime =
            TestRuntime::new(TypeRegistry::new(types![Seller, Lot, Category, Window]).expect("four types"));
        for (at, pane) in plan::panes(&events).enumerate() {
            for event in pane.events {
                match event {
                    Event::Person(person) => runtime.tell(Seller::at(person.id), person),
                    Event::Auction(auction) => {
                        runtime.tell(Seller::at(auction.seller), auction);
                        runtime.tell(Lot::at(auction.id), auction);
                    }
                    Event::Bid(bid) => runtime.tell(Lot::at(bid.auction), bid),
                }
            }
            // A window hears from the client either before or after the lots.
            for step in [at % 2, 1 - at % 2] {
                if step == 0 {
                    runtime.broadcast(Lot::all(), &Watermark { time_ms: pane.end_ms });
                } else if pane.window_bids > 0 {
                    runtime.tell(Window::at(pane.end_ms), &Expected { bids: pane.window_bids });
                }
            }
        }
        let mut rows = Results::default();
        runtime.take_published(LOCAL_ITEMS).iter().for_each(|row| rows.add_local_item(row));
        runtime.take_published(AVERAGES).iter().for_each(|row| rows.add_average(row));
        runtime.take_published(HOT_ITEMS).iter().for_each(|row| rows.add_hot_item(row));
        runtime.take_published(HIGHEST_BIDS).iter().for_each(|row| rows.add_highest_bid(row));
        runtime.take_published(NEW_SELLERS).iter().for_each(|row| rows.add_new_seller(row));
        assert!(runtime.failed.is_empty(), "{:?}", runtime.failure_location(0));
        assert_eq!(rows.difference(&serial::results(&events)), None);
        assert!(rows.difference(&serial::results(&events[..11_000])).is_some());
        let sellers = (0..2000).filter(|id| runtime.state::<Seller>(*id).is_some()).count();
        assert_eq!(runtime.actors(), sellers + 5, "only sellers and categories remain");
    }
}
