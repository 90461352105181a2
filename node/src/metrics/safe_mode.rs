//! Which GPUs are in safe mode, and why.

use super::{Page, Result};
use crate::devices::DeviceHealth;

pub(super) fn render(page: &Page, health: &DeviceHealth) -> Result<()> {
    let is_on = page.gauge("ringfleet_device_safe_mode", "1 while the device is in safe mode", &["device"])?;
    for device in health.lost.keys() {
        is_on.with_label_values(&[device]).set(health.safe_mode.contains_key(device).into());
    }
    let labels = ["device", "uuid", "cause", "why"];
    let info = page.gauge("ringfleet_gpu_safe_mode_info", "Always 1; why a GPU is in safe mode", &labels)?;
    for (device, mode) in &health.safe_mode {
        let uuid = health.uuids.get(device).map_or("", String::as_str);
        info.with_label_values(&[device.as_str(), uuid, mode.cause_label(), &mode.why]).set(1);
    }
    Ok(())
}
