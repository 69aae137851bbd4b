//! The errors of recipes.

use std::fmt;

use crate::{ClientError, LeaseLost};

/// Why a recipe did not succeed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RecipeError {
    /// A request failed. Retrying would not help, or did not help within the time limit.
    Client(ClientError),
    /// The lease is lost, and with it what was held or waited for.
    Lost(LeaseLost),
    /// The key that represented what was held or waited for was deleted, perhaps by an operator, or
    /// together with its lease.
    Removed,
}

impl fmt::Display for RecipeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecipeError::Client(error) => write!(f, "{error}"),
            RecipeError::Lost(lost) => write!(f, "{lost}"),
            RecipeError::Removed => write!(f, "{}", LeaseLost::KeyDeleted),
        }
    }
}

impl std::error::Error for RecipeError {}

impl From<ClientError> for RecipeError {
    fn from(error: ClientError) -> Self {
        RecipeError::Client(error)
    }
}

impl From<LeaseLost> for RecipeError {
    fn from(lost: LeaseLost) -> Self {
        match lost {
            LeaseLost::KeyDeleted => RecipeError::Removed,
            lost => RecipeError::Lost(lost),
        }
    }
}
