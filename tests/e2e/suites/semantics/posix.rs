//! POSIX on the mount: names, open files, data, attributes, directories. Each claim says what Linux programs rely on, and
//! holds on ext4 too (`HOLDFAST_TEST_ON`), but for those that say otherwise.

mod attributes;
mod data;
mod directories;
mod linux;
mod locks;
mod names;
mod open_files;

pub(crate) fn claims() -> Vec<holdfast_tests::Claim> {
    let claims = [
        names::CLAIMS,
        open_files::CLAIMS,
        data::CLAIMS,
        attributes::CLAIMS,
        directories::CLAIMS,
        locks::CLAIMS,
        linux::CLAIMS,
    ];
    claims.concat()
}
