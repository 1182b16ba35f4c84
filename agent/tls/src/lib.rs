//! Reads and verifies certificates as the tools do with which operators test them. rustls alone refuses some that
//! common guides make.

pub mod verifier;
pub mod x509;
