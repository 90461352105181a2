//! The reference: plain loops over the whole grid, on one thread.

use std::f64::consts::PI;

use ringfleet_actor::math;

use super::model::{Cell, HALO, Model, SMALLEST};

/// A simulation under way. Its arrays have a border of zeroes.
#[derive(Debug)]
pub struct Serial<'a> {
    model: &'a Model,
    now: Vec<f32>,
    before: Vec<f32>,
    medium: Vec<f32>,
    /// The distance to the next row and to the next plane.
    strides: (usize, usize),
    step: u32,
    /// For each gauge, its value after each step.
    pub readings: Vec<Vec<f32>>,
}

impl<'a> Serial<'a> {
    /// At step 0.
    #[must_use]
    pub fn new(model: &'a Model) -> Self {
        let [planes, rows, columns] = model.size;
        let strides = (columns + 2 * HALO, (columns + 2 * HALO) * (rows + 2 * HALO));
        let zeroes = || vec![0.0; strides.1 * if model.is_volume() { planes + 2 * HALO } else { 1 }];
        let readings = vec![Vec::new(); model.gauges.len()];
        let mut this = Self { model, now: zeroes(), before: Vec::new(), medium: zeroes(), strides, step: 0, readings };
        for first in (0..model.cells()).step_by(columns) {
            let at = this.index(model.cell(first));
            this.medium[at..at + columns].copy_from_slice(&model.medium[first..first + columns]);
            if !model.initial.is_empty() {
                this.now[at..at + columns].copy_from_slice(&model.initial[first..first + columns]);
            }
        }
        this.before = this.now.clone();
        this
    }

    fn index(&self, [z, y, x]: Cell) -> usize {
        let z = if self.model.is_volume() { z + HALO } else { z };
        z * self.strides.1 + (y + HALO) * self.strides.0 + x + HALO
    }

    /// Goes on to this step.
    pub fn advance(&mut self, until: u32) {
        while self.step < until {
            for z in 0..self.model.size[0] {
                for y in 0..self.model.size[1] {
                    self.update_row(z, y);
                }
            }
            std::mem::swap(&mut self.now, &mut self.before);
            for source in &self.model.sources {
                let (at, phase) = (self.index(source.cell), PI * (source.frequency * f64::from(self.step) - 1.5));
                let square = phase * phase;
                if square < 30.0 {
                    self.now[at] += (source.strength * (1.0 - 2.0 * square) * math::exp(-square)) as f32;
                }
            }
            for (gauge, cell) in self.model.gauges.iter().enumerate() {
                let value = self.now[self.index(*cell)];
                self.readings[gauge].push(value);
            }
            self.step += 1;
        }
    }

    /// Slices of one length let the compiler drop the bounds checks and vectorise.
    fn update_row(&mut self, z: usize, y: usize) {
        let (model, at, (row, plane)) = (self.model, self.index([z, y, 0]), self.strides);
        let columns = model.size[2];
        let (u, k) = (|at: usize| &self.now[at..][..columns], |at: usize| &self.medium[at..][..columns]);
        let next = &mut self.before[at..][..columns];
        let (of_row, of_column) = (model.damping[0][z] * model.damping[1][y], &model.damping[2][..columns]);
        let (here, medium) = (u(at), k(at));
        let mut update = |x: usize, force: f32| {
            let g = of_row * of_column[x];
            let value = g * (2.0 * here[x] + force - g * next[x]);
            next[x] = if value.abs() < SMALLEST { 0.0 } else { value };
        };
        let (left, right, up, down) = (u(at - 1), u(at + 1), u(at - row), u(at + row));
        if model.is_water() {
            let (depths, weights) = ([k(at - 1), k(at + 1), k(at - row), k(at + row)], model.metric[y]);
            for x in 0..columns {
                let flux =
                    |depth: f32, value: f32| (if depth < medium[x] { depth } else { medium[x] }) * (value - here[x]);
                let along = flux(depths[0][x], left[x]) + flux(depths[1][x], right[x]);
                let across = weights[1] * flux(depths[2][x], up[x]) + weights[2] * flux(depths[3][x], down[x]);
                update(x, weights[0] * along + across);
            }
            return;
        }
        let outer = [u(at - 2), u(at + 2), u(at - 2 * row), u(at + 2 * row)];
        if model.is_volume() {
            let planes = [u(at - plane), u(at + plane), u(at - 2 * plane), u(at + 2 * plane)];
            for x in 0..columns {
                let near = (planes[0][x] + planes[1][x]) + (up[x] + down[x]) + (left[x] + right[x]);
                let far = (planes[2][x] + planes[3][x]) + (outer[2][x] + outer[3][x]) + (outer[0][x] + outer[1][x]);
                update(x, medium[x] * (-90.0 * here[x] + 16.0 * near - far));
            }
        } else {
            for x in 0..columns {
                let near = (up[x] + down[x]) + (left[x] + right[x]);
                let far = (outer[2][x] + outer[3][x]) + (outer[0][x] + outer[1][x]);
                update(x, medium[x] * (-60.0 * here[x] + 16.0 * near - far));
            }
        }
    }

    /// The whole field, in C order.
    #[must_use]
    pub fn field(&self) -> Vec<f32> {
        let (columns, mut field) = (self.model.size[2], Vec::with_capacity(self.model.cells()));
        for first in (0..self.model.cells()).step_by(columns) {
            field.extend_from_slice(&self.now[self.index(self.model.cell(first))..][..columns]);
        }
        field
    }
}
