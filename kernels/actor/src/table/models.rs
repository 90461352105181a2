//! What a handler may declare about a model: the names of its features, their categories, and several outputs.

use ringfleet_abi::model;

use super::{AnyTable, Key, Model, TableDescriptor};
use crate::loaded::layouts::{keep_all, keep_text};

/// How a handler passes a categorical feature, if not by its code in training. See [`Model::categories`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Category {
    feature: &'static str,
    /// Empty for values.
    listed: &'static [&'static str],
}

impl Category {
    /// The categories are numbers, such as months, and the handler passes the number.
    #[must_use]
    pub const fn by_value(feature: &'static str) -> Self {
        Self { feature, listed: &[] }
    }

    /// The handler passes a position in this list, such as the number of an enum's variant.
    ///
    /// # Panics
    /// If the list is empty. In a constant that is a compile error.
    #[must_use]
    pub const fn by_position(feature: &'static str, categories: &'static [&'static str]) -> Self {
        assert!(!categories.is_empty(), "a list of categories is not empty");
        Self { feature, listed: categories }
    }
}

/// The declared features of a model. There may be none.
#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    names: &'static [&'static str],
    categories: &'static [Category],
}

impl Features {
    pub(super) const NONE: Self = Self { names: &[], categories: &[] };
}

impl<const N: usize> Model<N> {
    /// Names the features, in the order in which the handler passes them. A model with these names in another order is then reordered when
    /// it is put, and one with other names is refused.
    ///
    /// ```
    /// use ringfleet_actor::{Category, Model};
    ///
    /// const RISK: Model<3> = Model::new("cards.risk")
    ///     .named(&["amount", "month", "plan"])
    ///     .categories(&[Category::by_value("month"), Category::by_position("plan", &["free", "pro"])]);
    /// ```
    #[must_use]
    pub const fn named(mut self, features: &'static [&'static str; N]) -> Self {
        self.features.names = features;
        self
    }

    /// Says how the handler passes categorical features. A model's codes are translated to that when it is put.
    ///
    /// # Panics
    /// Unless each is one of the [named](Self::named) features. In a constant that is a compile error.
    #[must_use]
    pub const fn categories(mut self, categories: &'static [Category]) -> Self {
        let (names, mut category) = (self.features.names, 0);
        while category < categories.len() {
            let mut at = 0;
            while at < names.len() && !is_same(names[at], categories[category].feature) {
                at += 1;
            }
            assert!(at < names.len(), "a category belongs to a feature that `named` has listed before");
            category += 1;
        }
        self.features.categories = categories;
        self
    }

    /// The same model with `K` outputs, such as the probabilities of classes.
    ///
    /// # Panics
    /// Unless there are 1 to 256. In a constant that is a compile error.
    #[must_use]
    pub const fn with_outputs<const K: usize>(self) -> MultiModel<N, K> {
        assert!(K >= 1 && K <= model::OUTPUTS_MAX, "a model has 1 to 256 outputs");
        MultiModel(self)
    }
}

const fn is_same(a: &str, b: &str) -> bool {
    let (a, b, mut at) = (a.as_bytes(), b.as_bytes(), 0);
    while at < a.len() && at < b.len() && a[at] == b[at] {
        at += 1;
    }
    at == a.len() && at == b.len()
}

/// The name of a model with `K` outputs for `N` features. Declare it as a constant, and use it with [`Ctx::scores`](crate::Ctx::scores).
///
/// ```
/// use ringfleet_actor::{Model, MultiModel};
///
/// const SPECIES: MultiModel<4, 3> = Model::new("iris.species").with_outputs();
/// ```
#[derive(Clone, Copy, Debug)]
pub struct MultiModel<const N: usize, const K: usize>(Model<N>);

impl<const N: usize, const K: usize> MultiModel<N, K> {
    /// The same table, for `NewTable::model`.
    #[must_use]
    pub const fn model(self) -> Model<N> {
        self.0
    }
}

impl<const N: usize, const K: usize> super::sealed::Sealed for MultiModel<N, K> {}

impl<const N: usize, const K: usize> AnyTable for MultiModel<N, K> {
    type Row = [[f32; N]; K];

    fn descriptor(self) -> TableDescriptor {
        TableDescriptor { outputs: K, ..self.0.descriptor() }
    }

    #[inline(always)]
    fn key(self) -> Key {
        self.0.key
    }
}

impl TableDescriptor {
    /// For a model that a checked package declares.
    pub(crate) fn of_model(
        name: &'static str,
        features: usize,
        outputs: usize,
        named: &[(String, Option<Vec<String>>)],
    ) -> Result<Self, String> {
        let categories = named.iter().filter_map(|(feature, listed)| Some((feature, listed.as_ref()?)));
        let categories = categories.map(|(feature, listed)| {
            Ok(Category { feature: keep_text(feature)?, listed: keep_all(listed.iter().map(|it| keep_text(it)))? })
        });
        let names = keep_all(named.iter().map(|(feature, _)| keep_text(feature)))?;
        Ok(Self { outputs, ..Self::of_features(name, features, Features { names, categories: keep_all(categories)? }) })
    }

    /// The outputs of a model.
    #[must_use]
    pub fn outputs(&self) -> usize {
        self.outputs
    }

    /// The features that a model names. A [`Category`] also has its list, which is empty if it is passed by value.
    pub fn named_features(&self) -> impl Iterator<Item = (&'static str, Option<&'static [&'static str]>)> + use<> {
        let Features { names, categories } = self.declared;
        names.iter().map(move |name| (*name, categories.iter().find(|it| it.feature == *name).map(|it| it.listed)))
    }

    /// Names and outputs are not in the key, so that a handler can add them and keep its stored model. `bytes` have passed `self.check`.
    pub(super) fn check_declared(&self, bytes: &[u8]) -> Result<(), String> {
        let Some(words) = self.features.and_then(|_| bytemuck::try_cast_slice(bytes).ok()) else { return Ok(()) };
        if model::outputs(words) > self.outputs {
            return Err(format!("it has {} outputs, but the handler takes {}", model::outputs(words), self.outputs));
        }
        let differs = |signature| signature != model::signature(self.named_features());
        if !self.declared.names.is_empty() && model::signature_of(words).is_some_and(differs) {
            let names = self.declared.names.join(", ");
            return Err(format!(
                "it was imported for other features, categories or another order than the handler's ({names})"
            ));
        }
        Ok(())
    }
}
