//! Programs written for released versions of the library still compile. The compiler is the test: nothing here runs.
//!
//! Struct literals name every field and matches name every variant, as a caller's may. A new setting therefore needs a builder, and a
//! new trait method a default. These files are extended for each release, and never adapted to a change.
#![allow(dead_code, deprecated, clippy::type_complexity, clippy::too_many_lines)]

mod calls;
mod f335d94;
mod seams;
mod since_08d2674;
mod since_0a5a01f;
mod types;
