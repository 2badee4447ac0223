//! The agent on nodes made of network namespaces, with the real CNI plugins. Needs root.

/// Declares a test for each IP family.
macro_rules! in_both_families {
    ($($test:ident),* $(,)?) => {
        mod ipv4 {
            $(#[test] fn $test() { super::$test(super::Family::Ipv4); })*
        }
        mod ipv6 {
            $(#[test] fn $test() { super::$test(super::Family::Ipv6); })*
        }
    };
}

mod agent;
mod policy;
mod routes;
mod topology;
