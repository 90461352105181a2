//! The event loop of the interactive view. Sampling runs beside it, so keys work while the cluster does not answer.

use std::io;
use std::time::Duration;

use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use tokio::sync::mpsc;

use super::screen::Screen;
use crate::app::Cluster;
use crate::error::{CtlError, CtlResult};
use crate::settings::asked_to_stop;
use crate::survey::report::Report;
use crate::survey::sample::Sample;

/// The view is marked stale when the coordinators take longer. A leader election fits into it.
const STALE_AFTER: Duration = Duration::from_secs(3);

enum Input {
    Report(Box<CtlResult<Report>>),
    Terminal(io::Result<Event>),
}

pub(crate) async fn run(cluster: Cluster, first: Sample, interval: Duration) -> CtlResult {
    let mut screen = Screen::default();
    screen.update(Ok(Report::new(None, &first)));
    let (sender, inputs) = mpsc::channel(16);
    let result = tokio::select! {
        result = interact(screen, sender.clone(), inputs) => result,
        () = keep_sampling(cluster, first, interval, sender) => Ok(()),
        () = asked_to_stop() => Ok(()),
    };
    result.and(ratatui::try_restore()).map_err(|error| CtlError::failed("using the terminal", error))
}

async fn interact(
    mut screen: Screen,
    sender: mpsc::Sender<Input>,
    mut inputs: mpsc::Receiver<Input>,
) -> io::Result<()> {
    let mut terminal = ratatui::try_init()?;
    std::thread::Builder::new().spawn(move || while sender.blocking_send(Input::Terminal(event::read())).is_ok() {})?;
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        match inputs.recv().await {
            Some(Input::Report(report)) => screen.update(*report),
            Some(Input::Terminal(event)) => match event?.as_key_press_event().map(|key| (key.code, key.modifiers)) {
                Some((KeyCode::Char('q') | KeyCode::Esc, _) | (KeyCode::Char('c'), KeyModifiers::CONTROL)) => {
                    return Ok(());
                }
                Some((key, _)) => screen.press(key),
                None => {}
            },
            None => return Ok(()),
        }
    }
}

async fn keep_sampling(mut cluster: Cluster, mut last: Sample, interval: Duration, sender: mpsc::Sender<Input>) {
    loop {
        cluster.env.sleep(interval).await;
        let report = Sample::take(&mut cluster, STALE_AFTER, Some(&last)).await.map(|sample| {
            let before = std::mem::replace(&mut last, sample);
            Report::new(Some(&before), &last)
        });
        if sender.send(Input::Report(Box::new(report))).await.is_err() {
            return;
        }
    }
}
