//! The five queries over all events at once, without actors or watermarks.

use std::collections::BTreeMap;

use super::category::Average;
use super::events::{Auction, Bid, Event, Person};
use super::results::Results;
use super::seller::{LocalItem, NewSeller};
use super::window::HotItem;
use super::{PANES, SLIDE_MS, WINDOW_MS};

/// The rows that the actors must publish.
#[must_use]
pub fn results(events: &[Event]) -> Results {
    let (mut people, mut auctions, mut bids) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for event in events {
        match event {
            Event::Person(person) => drop(people.insert(person.id, person)),
            Event::Auction(auction) => drop(auctions.insert(auction.id, auction)),
            Event::Bid(bid) => bids.push(bid),
        }
    }
    let mut results = Results::default();
    for auction in auctions.values() {
        people.get(&auction.seller).into_iter().for_each(|person| join(person, auction, &mut results));
    }
    averages(&auctions, &bids, &mut results);
    maxima(&bids, &mut results);
    results
}

fn join(&Person { id, name, city, state, time_ms, .. }: &Person, auction: &Auction, results: &mut Results) {
    if auction.category == 10 && ["OR", "ID", "CA"].contains(&&*state) {
        results.add_local_item(&LocalItem { name, city, state, auction: auction.id });
    }
    let start_ms = time_ms - time_ms % WINDOW_MS;
    if (start_ms..start_ms + WINDOW_MS).contains(&auction.time_ms) {
        results.add_new_seller(&NewSeller { id, name, start_ms });
    }
}

fn averages(auctions: &BTreeMap<u64, &Auction>, bids: &[&Bid], results: &mut Results) {
    let mut winning: BTreeMap<u32, BTreeMap<u64, u64>> = BTreeMap::new();
    for bid in bids {
        if let Some(auction) =
            auctions.get(&bid.auction).filter(|it| (it.time_ms..=it.expires_ms).contains(&bid.time_ms))
        {
            let price = winning.entry(auction.category).or_default().entry(auction.id).or_default();
            *price = bid.price.max(*price);
        }
    }
    for (category, prices) in winning {
        let auctions = prices.len() as u64;
        results.add_average(&Average {
            category: category.into(),
            price: prices.values().sum::<u64>() / auctions,
            auctions,
        });
    }
}

fn maxima(bids: &[&Bid], results: &mut Results) {
    let mut counts: BTreeMap<u64, BTreeMap<u64, u32>> = BTreeMap::new();
    let mut highest: BTreeMap<u64, u64> = BTreeMap::new();
    for bid in bids {
        for ahead in 1..=PANES as u64 {
            *counts.entry((bid.time_ms / SLIDE_MS + ahead) * SLIDE_MS).or_default().entry(bid.auction).or_default() +=
                1;
        }
        let price = highest.entry(bid.time_ms / WINDOW_MS).or_default();
        *price = bid.price.max(*price);
    }
    for (end_ms, counts) in counts {
        let most = counts.values().copied().max();
        for (auction, bids) in counts.into_iter().filter(|(_, bids)| Some(*bids) == most) {
            results.add_hot_item(&HotItem { end_ms, auction, bids });
        }
    }
    for bid in bids.iter().filter(|bid| bid.price == highest[&(bid.time_ms / WINDOW_MS)]) {
        results.add_highest_bid(bid);
    }
}
