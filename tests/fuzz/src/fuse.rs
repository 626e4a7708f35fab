//! Requests of any opcode with any bytes, to a FUSE session whose file system has no operation: each is parsed, and refused once.

use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, mpsc};

use holdfast_fuse::{Errno, Operations, Queue, Session};

use crate::input::Input;

const INIT: u32 = 26;
/// FORGET, INTERRUPT and BATCH_FORGET.
const UNANSWERED: [u32; 3] = [2, 36, 42];

struct Script {
    requests: Mutex<std::vec::IntoIter<Vec<u8>>>,
    /// The error and the number of each answer.
    answers: mpsc::Sender<(i32, u64)>,
}

impl Queue for Script {
    fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        Ok(self.requests.lock().expect("nothing panics under it").next().map(|next| buffer.extend(next)).is_some())
    }

    fn send(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let (error, unique) =
            (parts[0][4..8].try_into().expect("a header"), parts[0][8..].try_into().expect("a header"));
        self.answers.send((-i32::from_ne_bytes(error), u64::from_ne_bytes(unique))).map_err(io::Error::other)
    }
}

struct Nothing;
impl Operations for Nothing {}

fn request(opcode: u32, unique: u64, extensions: u16, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(40 + body.len()).expect("a short body");
    [
        &length.to_ne_bytes()[..],
        &opcode.to_ne_bytes(),
        &unique.to_ne_bytes(),
        &[0; 20],
        &extensions.to_ne_bytes(),
        &[0; 2],
        body,
    ]
    .concat()
}

pub(crate) fn run(bytes: &[u8]) {
    let (mut input, mut wanted) = (Input::new(bytes), Vec::new());
    let mut requests = vec![request(INIT, 0, 0, [7_u32, 45, 0, 0].map(u32::to_ne_bytes).as_flattened())];
    while !input.is_empty() {
        let (opcode, extensions, length) = (u32::from(input.byte() % 64), input.byte() % 8, input.byte());
        let unique = requests.len() as u64;
        requests.push(request(opcode, unique, extensions.into(), input.take(length.into())));
        wanted.extend((!UNANSWERED.contains(&opcode)).then_some(unique));
    }
    let (answers, answered) = mpsc::channel();
    let script = Script { requests: Mutex::new(requests.into_iter()), answers };
    Session::new(Nothing, vec![Arc::new(script)]).and_then(Session::run).expect("no request ends a session");
    // A panic would have answered EIO.
    let refused =
        answered.try_iter().filter(|(error, _)| matches!(Errno::from_raw(*error), Errno::ENOSYS | Errno::EINVAL));
    assert_eq!(refused.map(|(_, unique)| unique).collect::<Vec<_>>(), wanted);
}
