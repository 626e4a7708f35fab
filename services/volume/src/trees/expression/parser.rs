//! Parses the arguments of find(1), with the rounding rules of GNU findutils.

use std::cmp::Ordering;
use std::ffi::CString;
use std::iter::Peekable;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_proto::search::term::Operation;
use holdfast_proto::search::{Bounds, Fact, Facts};
use nix::libc;

use super::{Expression, Node};

const SECOND_NS: i64 = 1_000_000_000;
const MINUTE_NS: i64 = 60 * SECOND_NS;
const DAY_NS: i64 = 24 * 60 * MINUTE_NS;
const NESTING_MAX: usize = 100;
const PERMISSION_BITS: u32 = 0o7777;

/// The host's part of the meaning of an expression.
pub trait Surroundings {
    /// The start of the command.
    fn now_ns(&self) -> i64;
    /// The id of a user, by name or number.
    fn user(&self, text: &str) -> Result<u32>;
    /// The same for a group.
    fn group(&self, text: &str) -> Result<u32>;
    /// The modification time of a local file.
    fn modified_ns(&self, path: &[u8]) -> Result<i64>;
    /// A date or time.
    fn time_ns(&self, text: &str) -> Result<i64>;
}

struct Parser<'a> {
    words: Peekable<std::slice::Iter<'a, &'a [u8]>>,
    host: &'a dyn Surroundings,
    nesting: usize,
    prints: bool,
    result: Expression,
}

impl Expression {
    /// Whether an argument ends the paths, and begins the expression.
    #[must_use]
    pub fn begins_with(word: &[u8]) -> bool {
        matches!(word, [b'-', _, ..] | b"(" | b"!")
    }

    /// Without an action, it prints what matches.
    pub fn parse(words: &[&[u8]], host: &dyn Surroundings) -> Result<Self> {
        let result = Self {
            root: Node::Prune,
            depths: 0..=usize::MAX,
            stays_on_device: false,
            needs_facts: false,
            needs_uses: false,
            needs_classes: false,
        };
        let mut parser = Parser { words: words.iter().peekable(), host, nesting: 0, prints: false, result };
        let mut parts = if words.is_empty() { Vec::new() } else { vec![parser.alternatives()?] };
        ensure!(parser.words.peek().is_none(), "')' has no matching '('");
        parts.extend((!parser.prints).then_some(Node::Print(b'\n')));
        Ok(Self { root: Node::All(parts), ..parser.result })
    }
}

/// Splits `+N`, `-N` or `N`.
fn comparison(text: &str) -> (Ordering, &str) {
    match text.split_at_checked(1) {
        Some(("+", number)) => (Ordering::Greater, number),
        Some(("-", number)) => (Ordering::Less, number),
        _ => (Ordering::Equal, text),
    }
}

fn whole<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().ok().filter(|_| text.starts_with(|it: char| it.is_ascii_digit())).context("expected a whole number")
}

/// Compares a fact in units, rounded up.
fn counted(fact: Fact, text: &str, unit: i64) -> Result<Bounds> {
    let (order, number) = comparison(text);
    let last = whole::<i64>(number)?.saturating_mul(unit);
    Ok(match order {
        Ordering::Greater => Bounds::of(fact, last.saturating_add(1), i64::MAX),
        Ordering::Less => Bounds::of(fact, 0, last - unit),
        Ordering::Equal => Bounds::of(fact, last - unit + 1, last),
    })
}

fn size(text: &str) -> Result<Bounds> {
    let units = [('c', 1), ('w', 2), ('b', 512), ('k', 1 << 10), ('M', 1 << 20), ('G', 1 << 30), ('T', 1 << 40)];
    let suffixed = units.into_iter().find_map(|(letter, unit)| Some((text.strip_suffix(letter)?, unit)));
    let (number, unit) = suffixed.unwrap_or((text, 512));
    counted(Fact::Size, number, unit).context("expected a size such as +100M, with the unit c, k, M, G or T")
}

/// Days are rounded down, and minutes up.
fn age(fact: Fact, text: &str, unit_ns: i64, now_ns: i64) -> Result<Bounds> {
    let (order, number) = comparison(text);
    let (units, fraction) = number.split_once('.').unwrap_or((number, ""));
    let millionths = whole::<i64>(&format!("{fraction:0<6.6}")).and_then(|part| Ok((whole::<i64>(units)?, part)));
    let (units, part) = millionths.context("expected a number such as +30")?;
    let then_ns = now_ns.saturating_sub(units.saturating_mul(unit_ns).saturating_add(part * (unit_ns / 1_000_000)));
    let (first_ns, slack_ns) =
        if unit_ns == DAY_NS { (then_ns.saturating_sub(DAY_NS), SECOND_NS) } else { (then_ns, 0) };
    Ok(match order {
        Ordering::Greater => Bounds::of(fact, i64::MIN, first_ns.saturating_sub(1)),
        Ordering::Less => Bounds::of(fact, then_ns.saturating_sub(slack_ns - 1), i64::MAX),
        Ordering::Equal => Bounds::of(fact, first_ns + 1, first_ns.saturating_add(unit_ns)),
    })
}

fn mode(mask: u32, min: u32, max: u32) -> Bounds {
    Bounds { mask, ..Bounds::of(Fact::Mode, min.into(), max.into()) }
}

fn kind(letter: &str) -> Result<Bounds> {
    let (_, bits) = Facts::TYPES.into_iter().find(|it| it.0 == letter).context("expected f, d, l, p, s, c or b")?;
    Ok(mode(libc::S_IFMT, bits, bits))
}

/// Octal, or clauses such as `u+x,go=r`.
fn permission_bits(text: &str) -> Option<u32> {
    if text.starts_with(|it: char| it.is_ascii_digit()) {
        return u32::from_str_radix(text, 8).ok().filter(|it| *it <= PERMISSION_BITS);
    }
    let union = |letters: &str, table: &[(char, u32)]| {
        letters.chars().try_fold(0, |all, letter| Some(all | table.iter().find(|it| it.0 == letter)?.1))
    };
    text.split(',').try_fold(0, |all, clause| {
        let (who, what) = clause.split_once(['+', '='])?;
        let who = if who.is_empty() { "a" } else { who };
        let who = union(who, &[('u', 0o4700), ('g', 0o2070), ('o', 0o1007), ('a', PERMISSION_BITS)])?;
        let what = union(what, &[('r', 0o444), ('w', 0o222), ('x', 0o111), ('s', 0o6000), ('t', 0o1000)])?;
        Some(if clause.contains('=') { all & !who } else { all } | (who & what))
    })
}

fn permissions(text: &str) -> Result<Bounds> {
    let bits = permission_bits(text.strip_prefix(['-', '/']).unwrap_or(text));
    let bits = bits.context("expected a mode such as 644, -g+w or /o+w")?;
    Ok(match text.as_bytes().first() {
        Some(b'-') => mode(bits, bits, bits),
        Some(b'/') => mode(bits, bits.min(1), bits),
        _ => mode(PERMISSION_BITS, bits, bits),
    })
}

impl Parser<'_> {
    fn take(&mut self, spellings: &[&str]) -> bool {
        self.words.next_if(|word| spellings.iter().any(|it| it.as_bytes() == **word)).is_some()
    }

    fn alternatives(&mut self) -> Result<Node> {
        let mut parts = vec![self.conjunction()?];
        while self.take(&["-o", "-or"]) {
            parts.push(self.conjunction()?);
        }
        Ok(Node::Any(parts))
    }

    fn conjunction(&mut self) -> Result<Node> {
        let mut parts = vec![self.operand()?];
        while self.take(&["-a", "-and"]) || self.words.peek().is_some_and(|it| !matches!(**it, b"-o" | b"-or" | b")")) {
            parts.push(self.operand()?);
        }
        Ok(Node::All(parts))
    }

    fn operand(&mut self) -> Result<Node> {
        self.nesting += 1;
        ensure!(self.nesting <= NESTING_MAX, "the expression is nested more than {NESTING_MAX} deep");
        let word = String::from_utf8_lossy(self.words.next().context("the expression ends after an operator")?);
        let node = match &*word {
            "!" | "-not" => Node::Not(self.operand()?.into()),
            "(" => {
                let inner = self.alternatives()?;
                ensure!(self.take(&[")"]), "'(' has no matching ')'");
                inner
            }
            ")" | "-o" | "-or" | "-a" | "-and" => bail!("expected a test before '{word}'"),
            "-exec" | "-execdir" | "-ok" | "-delete" | "-printf" | "-ls" => {
                bail!("'{word}' is not supported; use -print0 with 'xargs -0', or --json")
            }
            _ if word.starts_with("--") => bail!("give '{word}' before the paths"),
            _ if !word.starts_with('-') => {
                bail!("paths must precede the expression: '{word}'; is a pattern not quoted?")
            }
            name => self.primary(name).with_context(|| format!("cannot use '{name}'"))?,
        };
        self.nesting -= 1;
        Ok(node)
    }

    fn test(&mut self, test: Operation) -> Node {
        self.result.note(&test);
        Node::Test(test)
    }

    fn argument(&mut self) -> Result<&[u8]> {
        Ok(self.words.next().context("it needs an argument")?)
    }

    fn text(&mut self) -> Result<String> {
        Ok(String::from_utf8_lossy(self.argument()?).into_owned())
    }

    fn primary(&mut self, name: &str) -> Result<Node> {
        match name {
            "-print" | "-print0" => {
                self.prints = true;
                return Ok(Node::Print(if name == "-print" { b'\n' } else { 0 }));
            }
            "-prune" => return Ok(Node::Prune),
            "-name" | "-iname" | "-path" | "-ipath" | "-wholename" | "-iwholename" => {
                let (is_of_path, ignores_case) = (!matches!(name, "-name" | "-iname"), name.starts_with("-i"));
                return Ok(Node::Glob { pattern: CString::new(self.argument()?)?, is_of_path, ignores_case });
            }
            "-inum" => return Ok(Node::Inode(whole(&self.text()?)?)),
            "-type" => {
                let kinds: Vec<_> = self.text()?.split(',').map(kind).collect::<Result<_>>()?;
                return Ok(Node::Any(kinds.into_iter().map(|it| self.test(Operation::Bounds(it))).collect()));
            }
            "-class" => {
                let class = Operation::Class(self.text()?);
                return Ok(self.test(class));
            }
            "-maxdepth" => self.result.depths = *self.result.depths.start()..=whole(&self.text()?)?,
            "-mindepth" => self.result.depths = whole(&self.text()?)?..=*self.result.depths.end(),
            "-xdev" | "-mount" => self.result.stays_on_device = true,
            "-true" | "-false" => {}
            _ => {
                let bounds = self.bounds(name)?;
                return Ok(self.test(Operation::Bounds(bounds)));
            }
        }
        Ok(Node::Test(Operation::Constant(name != "-false")))
    }

    fn bounds(&mut self, name: &str) -> Result<Bounds> {
        let (host, exactly) = (self.host, |fact, id: u32| Bounds::of(fact, id.into(), id.into()));
        let after = |time_ns: i64| Bounds::of(Fact::Mtime, time_ns.saturating_add(1), i64::MAX);
        let (fact, unit_ns) = match name {
            "-empty" => return Ok(exactly(Fact::Empty, 1)),
            "-size" => return size(&self.text()?),
            "-perm" => return permissions(&self.text()?),
            "-user" => return Ok(exactly(Fact::Uid, host.user(&self.text()?)?)),
            "-group" => return Ok(exactly(Fact::Gid, host.group(&self.text()?)?)),
            "-uid" => return counted(Fact::Uid, &self.text()?, 1),
            "-gid" => return counted(Fact::Gid, &self.text()?, 1),
            "-links" => return counted(Fact::Links, &self.text()?, 1),
            "-newer" => return host.modified_ns(self.argument()?).map(after),
            "-newermt" => return host.time_ns(&self.text()?).map(after),
            "-atime" => (Fact::Atime, DAY_NS),
            "-mtime" => (Fact::Mtime, DAY_NS),
            "-ctime" => (Fact::Ctime, DAY_NS),
            "-unused" => (Fact::Used, DAY_NS),
            "-amin" => (Fact::Atime, MINUTE_NS),
            "-mmin" => (Fact::Mtime, MINUTE_NS),
            "-cmin" => (Fact::Ctime, MINUTE_NS),
            _ => bail!("unknown test; see 'holdfast find --help'"),
        };
        age(fact, &self.text()?, unit_ns, host.now_ns())
    }
}
