//! Tests of function results and costs, following those of `k8s.io/apiserver/pkg/cel/library` and cel-go's `ext`.

use std::sync::Arc;

use trireme_cel::authorizer::{self, AccessDecision, AccessRequest, Authorizer};
use trireme_cel::{Env, Meter, Value, limit};

use crate::{eval, eval_with};

/// Each expression must be true.
#[test]
fn function_results() {
    for expression in TRUE_EXPRESSIONS
        .iter()
        .flat_map(|expressions| expressions.lines())
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        match eval(expression) {
            Ok(Value::Bool(true)) => {}
            other => panic!("{expression}: {other:?}"),
        }
    }
}

const TRUE_EXPRESSIONS: [&str; 6] = [
    r#"
    'tacocat'.charAt(3) == 'o' && 'tacocat'.charAt(7) == '' && '©αT'.charAt(1) == 'α'
    'tacocat'.indexOf('') == 0 && 'tacocat'.indexOf('none') == -1 && 'tacocat'.indexOf('at', 3) == 5
    'ta©o©αT'.indexOf('©αT', 3) == 4 && 'ta©o©αT'.indexOf('©α', 5) == -1 && 'tacocat'.indexOf('', 30) == 7
    ''.lastIndexOf('@@') == -1 && 'tacocat'.lastIndexOf('') == 7 && 'tacocat'.lastIndexOf('a', 3) == 1
    'ta©o©αT'.lastIndexOf('©', 3) == 2 && 'hello wello'.lastIndexOf('ello', 6) == 1 && 'tacocat'.lastIndexOf('a', 30) == -1
    'bananananana'.lastIndexOf('nana', 7) == 6 && 'hello wello'.lastIndexOf('hello wello') == 0
    'TacoCÆt Xii'.lowerAscii() == 'tacocÆt xii' && 'tacoCαt'.upperAscii() == 'TACOCαT'
    "{0} days {0} hours".replace("{0}", "2", 1).replace("{0}", "23") == "2 days 23 hours"
    "hello hello".replace("", "_") == "_h_e_l_l_o_ _h_e_l_l_o_" && "hello hello".replace("h", "") == "ello ello"
    "hello world events!".split(" ", 0) == [] && "hello world events!".split(" ", 1) == ["hello world events!"]
    "o©o©o©o".split("©", -1) == ["o", "o", "o", "o"] && "abc".split("") == ["a", "b", "c"] && "abc".split("", 2) == ["a", "bc"]
    "tacocat".substring(4) == "cat" && "tacocat".substring(7) == "" && 'ta©o©αT'.substring(2, 6) == "©o©α"
    "\u0085\u00a0\u1680text\u2028".trim() == "text" && "\u180etext\u200b".trim() == "\u180etext\u200b"
    ['x', 'y'].join() == 'xy' && ['x', 'y'].join('-') == 'x-y' && [].join('-') == ''
    strings.quote("first\nsecond \a \\ ÿ") == "\"first\\nsecond \\a \\\\ ÿ\""
    "#,
    r#"
    'no substitution'.format([]) == 'no substitution' && '%% and %s%%'.format(['x']) == '% and x%'
    '%.3f'.format([1.2345]) == '1.234' && '%f'.format([2.71828]) == '2.718280' && '%.1f'.format([-1234567.25]) == '-1,234,567.2'
    '%.6e'.format([1052.032911275]) == '1.052033\u202f×\u202f10⁰³' && '%f'.format(['-Infinity']) == '-∞'
    '%b %o %x %X'.format([5, 11, 30, 30]) == '101 13 1e 1E' && '%b %o %x'.format([-5, -11, -30]) == '-101 -13 -1e'
    '%X'.format(['Hello world!']) == '48656C6C6F20776F726C6421' && '%b'.format([true]) == '1' && '%d'.format([uint(64)]) == '64'
    '%s'.format([2.71]) == '2.71' && '%s'.format([[2.71]]) == '[2.710000]' && '%s'.format([0.000000002]) == '2e-09'
    '%s'.format([[double('NaN'), double('+Inf')]]) == '["NaN", "+Inf"]' && '%s'.format([type('a')]) == 'string'
    '%s'.format([duration('1h45m47s')]) == '6347s' && '%s'.format([[duration('2h')]]) == '[duration("7200s")]'
    '%s'.format([['abc', 3.14, null, [9, 8]]]) == '["abc", 3.140000, null, [9, 8]]' && '%s %d'.format(['a', 1]) == 'a 1'
    '%s'.format([{'key5': null, 'key1': b'xyz', 'key4': true}]) == '{"key1":b"xyz", "key4":true, "key5":null}'
    "#,
    r#"
    lists.range(4) == [0, 1, 2, 3] && lists.range(0) == [] && [5, 1, 2, 3].reverse() == [3, 2, 1, 5]
    [1, 2, 3, 4].slice(1, 3) == [2, 3] && [1, 2, 3, 4].slice(4, 4) == []
    [[1, 2], [], [3, 4]].flatten() == [1, 2, 3, 4] && [dyn(1), dyn([dyn(2), dyn([3, 4])])].flatten(2) == [1, 2, 3, 4]
    ["d", "a", "b", "c"].sort() == ["a", "b", "c", "d"] && [].sort() == []
    [-3, 1, -5, -2, 4].sortBy(e, -(e * e)) == [-5, 4, -3, -2, 1] && lists.range(3).sortBy(e, -e) == [2, 1, 0]
    [-2, 5, -2, 1, 1, 5, -2, 1].distinct() == [-2, 5, 1] && [[1], [1], [2]].distinct() == [[1], [2]]
    [1, 2, 3].isSorted() && ['a', 'b', 'b', 'c'].isSorted() && ![2.0, 1.0].isSorted() && [].isSorted()
    [1, 3].sum() == 4 && [duration('1m'), duration('1s')].sum() == duration('1m1s') && [].sum() == 0
    [1, 3].min() == 1 && ['a', 'c', 'b'].max() == 'c' && [1, 2, 2, 3].indexOf(2) == 1 && ['a', 'b', 'b'].lastIndexOf('b') == 2
    sets.contains([1, 2, 3, 4], [2, 3]) && !sets.contains([1], [1, 2]) && sets.contains([], [])
    sets.equivalent([1], [1, 1]) && !sets.equivalent([2, 1], [1]) && sets.intersects([1], [1, 2]) && !sets.intersects([1], [])
    "#,
    r#"
    isQuantity('20Mi') && !isQuantity('20Mo') && !isQuantity('10Mm') && quantity('200M') == quantity('0.2G')
    quantity('50M').isLessThan(quantity('50Mi')) && quantity('50Mi').isGreaterThan(quantity('50M')) && sign(quantity('-1')) == -1
    quantity('200M').compareTo(quantity('0.2G')) == 0 && quantity('50M').compareTo(quantity('50Mi')) == -1
    quantity('50k').add(quantity('20')) == quantity('50.02k') && quantity('50k').sub(20) == quantity('49980')
    quantity('50k').add(20).sub(quantity('100k')).sub(-50000).asInteger() == 20
    quantity('50').isInteger() && !quantity('9999999999999999999999999999999999999G').isInteger()
    quantity('50.703k').asApproximateFloat() == 50703.0
    isSemver('1.2.3-beta.1+build.1') && !isSemver('') && !isSemver('v1.0.0') && !isSemver('1. 0.0') && !isSemver('01.01.01')
    !isSemver('1') && !isSemver(' 1.0.0', true) && isSemver('v1.0.0', true) && isSemver('01.01.01', true) && isSemver('1.1', true)
    semver('v01.01', true) == semver('1.1.0') && semver('1.0.0').isLessThan(semver('1.2.3')) && semver('1.2.3').minor() == 2
    semver('1.0.0-alpha.1').isLessThan(semver('1.0.0-alpha.beta')) && semver('1.0.0-rc.1').isLessThan(semver('1.0.0'))
    "#,
    r#"
    isIP('192.168.0.1') && !isIP('192.168.0.1.0') && isIP('2001:db8::68') && !isIP('2001:db8:::68') && ip('::1').family() == 6
    ip.isCanonical('127.0.0.1') && !ip.isCanonical('2001:DB8::68') && string(ip('192.168.0.1')) == '192.168.0.1'
    ip('0.0.0.0').isUnspecified() && ip('::1').isLoopback() && !ip('1.2.3.4').isLoopback() && type(ip('::1')) == net.IP
    ip('224.0.0.1').isLinkLocalMulticast() && !ip('224.0.1.1').isLinkLocalMulticast() && ip('ff02::1').isLinkLocalMulticast()
    ip('169.254.169.254').isLinkLocalUnicast() && ip('fe80::1').isLinkLocalUnicast() && !ip('fd80::1').isLinkLocalUnicast()
    ip('192.168.0.1').isGlobalUnicast() && !ip('255.255.255.255').isGlobalUnicast() && !ip('ff00::1').isGlobalUnicast()
    isCIDR('::1/128') && !isCIDR('192.168.0.0/33') && cidr('192.168.0.0/24').containsIP(ip('192.168.0.1'))
    !cidr('2001:db8::/32').containsIP('2001:dc8::1') && cidr('192.168.0.0/24').containsCIDR('192.168.0.1/32')
    !cidr('192.168.0.0/24').containsCIDR(cidr('192.168.0.0/23')) && cidr('192.168.0.1/24').masked() == cidr('192.168.0.0/24')
    cidr('192.168.0.0/24').ip() == ip('192.168.0.0') && cidr('2001:db8::/32').prefixLength() == 32
    string(cidr('192.168.0.0/24')) == '192.168.0.0/24'
    "#,
    r#"
    url('https://user@Example.com:80/a%20b/c?k=1&k=2&x=a+b#f').getHost() == 'Example.com:80' && !isURL('../relative')
    url('https://[::1]:80/').getHostname() == '::1' && url('https://[::1]:80/').getPort() == '80' && url('/path').getScheme() == ''
    url('https://a/with space/').getEscapedPath() == '/with%20space/' && url('https://a/b?k=1&k=2').getQuery() == {'k': ['1', '2']}
    'abc 123'.find('[0-9]+') == '123' && 'abc 123'.find('xyz') == '' && '123 abc 456'.findAll('[0-9]+') == ['123', '456']
    '123 abc 456'.findAll('[0-9]+', 1) == ['123'] && '123 abc 456'.findAll('xyz') == []
    !format.dns1123Label().validate('my-label-name').hasValue() && !format.dns1123LabelPrefix().validate('my-label-').hasValue()
    format.dns1123Label().validate('contains a space').value()[0].startsWith('a lowercase RFC 1123 label must consist of')
    !format.qualifiedName().validate('apiextensions.k8s.io/v1beta1').hasValue() && format.uuid().validate('x').hasValue()
    !format.uuid().validate('123e4567-e89b-12d3-a456-426614174000').hasValue() && format.byte().validate('aGVsbG8').hasValue()
    !format.byte().validate('aGVsbG8=').hasValue() && format.date().validate('2020-01-32').value() == ['invalid date']
    !format.datetime().validate('2021-01-01T00:00:00Z').hasValue() && !format.uri().validate('http://example.com').hasValue()
    !format.named('unknown').hasValue() && format.named('uri').value() == format.uri() && format.uri() != format.uuid()
    "#,
];

#[test]
fn function_errors() {
    for (expression, error) in [
        ("'tacocat'.charAt(30) == ''", "index out of range: 30"),
        ("'tacocat'.indexOf('', -1) == 0", "index out of range: -1"),
        ("'tacocat'.substring(49, 50) == ''", "index out of range: 49"),
        ("'tacocat'.substring(4, 3) == ''", "invalid substring range. start: 4, end: 3"),
        ("[1, 2, 3, 4].slice(3, 0)", "cannot slice(3, 0), start index must be less than or equal to end index"),
        ("[1, 2, 3, 4].slice(0, 10)", "cannot slice(0, 10), list is length 4"),
        ("[1, 2, 3, 4].slice(-5, 10)", "cannot slice(-5, 10), negative indexes not supported"),
        ("[dyn(1)].flatten(-1)", "level must be non-negative"),
        ("[dyn('d'), dyn(3)].sort()", "list elements must have the same type"),
        ("[1].filter(x, x > 1).min()", "min called on empty list"),
        ("('%' + 'f').format(['abc'])", "error during formatting: cannot format this string"),
        ("('%' + 's %s').format(['a'])", "index 1 out of range"),
        (
            "('%' + 'd').format([duration('30m2s')])",
            "error during formatting: decimal clause can only be used on integers, was given google.protobuf.Duration",
        ),
        (
            "quantity('10Mo')",
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
        ("quantity('10Mm')", "unable to parse quantity's suffix"),
        ("quantity('9999999999999999999999999999999999999G').asInteger()", "cannot convert value to integer"),
        ("semver('v1.0')", "No Major.Minor.Patch elements found"),
        (
            "ip('192.168.0.1.0')",
            "IP Address \"192.168.0.1.0\" parse error during conversion from string: ParseAddr(\"192.168.0.1.0\"): IPv4 address too long",
        ),
        (
            "ip('2001:db8:::68')",
            "IP Address \"2001:db8:::68\" parse error during conversion from string: ParseAddr(\"2001:db8:::68\"): each colon-separated field must have at least one digit (at \":68\")",
        ),
        ("ip('::ffff:1.2.3.4')", "IPv4-mapped IPv6 address \"::ffff:1.2.3.4\" is not allowed"),
        ("ip('fe80::1%eth0')", "IP address \"fe80::1%eth0\" with zone value is not allowed"),
        (
            "cidr('192.168.0.0/')",
            "network address parse error during conversion from string: network address parse error during conversion from string: netip.ParsePrefix(\"192.168.0.0/\"): bad bits after slash: \"\"",
        ),
        ("url('../a')", "URL parse error during conversion from string: parse \"../a\": invalid URI for request"),
    ] {
        assert_eq!(eval(expression).map(|_| ()), Err(error.to_owned()), "{expression}");
    }
}

/// Literal formats are checked against their arguments at compile time.
#[test]
fn formats_are_checked() {
    for (expression, error) in [
        ("'%s %s'.format(['abc'])", "1:15: index 1 out of range"),
        ("'%s'.format(['abc', 'def'])", "1:12: too many arguments supplied to string.format (expected 1, got 2)"),
        ("'filler %'.format([])", "1:18: unexpected end of string"),
        ("'%j'.format([123])", "1:12: could not parse formatting clause: unrecognized formatting clause \"j\""),
        (
            "'%.34'.format([5.0])",
            "1:14: could not parse formatting clause: error while parsing precision: could not find end of precision specifier",
        ),
        (
            "'%d'.format([5.2])",
            "1:14: error during formatting: decimal clause can only be used on integers, was given double",
        ),
    ] {
        let actual = eval(expression).unwrap_err();
        assert_eq!(actual.lines().next(), Some(format!("ERROR: <input>:{error}").as_str()), "{expression}");
    }
}

#[derive(Debug)]
struct FakeAuthorizer;

impl Authorizer for FakeAuthorizer {
    fn authorize(&self, request: &AccessRequest) -> AccessDecision {
        AccessDecision { allowed: request.verb != "delete", reason: format!("{request:?}"), error: None }
    }
}

fn authorizer_env() -> (Env, [(&'static str, Value); 1]) {
    let env = Env::kubernetes().variable("authorizer", authorizer::authorizer_type());
    (env, [("authorizer", authorizer::authorizer(Arc::new(FakeAuthorizer)))])
}

#[test]
fn authorizer_checks() {
    let (env, variables) = authorizer_env();
    for expression in [
        "authorizer.group('apps').resource('deployments').subresource('scale').namespace('web').name('x').check('get').allowed()",
        "!authorizer.group('').resource('pods').check('delete').allowed()",
        "authorizer.path('/healthz').check('get').reason().contains('/healthz')",
        "authorizer.serviceAccount('web', 'robot').path('/a').check('get').reason().contains('(\"web\", \"robot\")')",
        "!authorizer.group('').resource('pods').fieldSelector('a=b').check('list').errored()",
    ] {
        assert!(matches!(eval_with(&env, expression, &variables), Ok(Value::Bool(true))), "{expression}");
    }
    for (expression, error) in [
        ("authorizer.path(' ')", "path must not be empty"),
        ("authorizer.group('').resource('')", "resource must not be empty"),
        ("authorizer.serviceAccount('not@a#valid!namespace', 'validname')", "Invalid service account namespace"),
    ] {
        assert_eq!(eval_with(&env, expression, &variables).map(|_| ()), Err(error.to_owned()), "{expression}");
    }
}

/// The maximum estimate and the actual cost, from `k8s.io/apiserver/pkg/cel/library/cost_test.go`. The subtractions are
/// for constants, which the server folds and those tests do not.
#[test]
fn function_costs() {
    let (env, variables) = authorizer_env();
    for (expression, max_estimate, actual_cost) in [
        ("[1, 2, 3, 4, 5].sum()", 15, 15 - 10),
        ("['012345678901', '012345678901', '012345678901', '012345678901', '012345678901'].max()", 25, 15 - 10),
        ("[1, 2, 3, 4, 5].indexOf(3)", 15, 15 - 10),
        ("'01234567890123456789012345678901234567890123456789'.indexOf('123')", 5, 5),
        ("url('https:://kubernetes.io/').getScheme()", 4, 4),
        ("url('https:://kubernetes.io/') == url('http://x.b')", 5, 5),
        ("ip('2001:db8:3333:4444:5555:6666:7777:8888').isLoopback()", 5, 5),
        ("ip('192.168.0.1') == ip('192.168.0.1')", 5, 5),
        ("ip.isCanonical('2001:db8:3333:4444:5555:6666:7777:8888')", 8, 8),
        ("cidr('192.168.0.0/16').containsCIDR('192.0.0.0/30')", 11, 7),
        ("cidr('192.168.0.0/16').containsIP(ip('192.169.0.1'))", 8, 5),
        ("cidr('2001:db8::/32').containsIP('2001:db8:3333:4444:5555:6666:7777:8888')", 10, 7),
        ("'ABCDEFGHIJ abcdefghij'.lowerAscii() == 'abcdefghij ABCDEFGHIJ'.lowerAscii()", 9, 9),
        ("strings.quote('ABCDEFGHIJ abcdefghij') == strings.quote('ABCDEFGHIJ abcdefghij')", 11, 9),
        ("'abc 123 def 123'.replace('', 'x')", 3, 3),
        ("'abc 123 def 123'.split(' ', 1)", 3, 3),
        ("'abc 123 def 123'.substring(5, 8)", 2, 2),
        ("'abc 123 def 123'.findAll('123')", 2, 2),
        (
            "authorizer.group('apps').resource('deployments').subresource('status').namespace('test').name('backend')",
            6,
            6,
        ),
        (
            "authorizer.group('').resource('pods').fieldSelector('spec.nodeName=example-node-name.fully.qualified.domain.name.example.com')",
            1821,
            1821,
        ),
        ("authorizer.path('/healthz').check('get').allowed()", 350_003, 350_003),
        ("quantity('50k').add(20).sub(quantity('100k')).sub(-50000).asInteger() > 0", 7, 7),
        ("format.named('dns1123Subdomain').value().validate('my-name')", 34, 17),
        ("sets.contains([1, 2, 3, 4], [2, 3])", 29, 29 - 20),
        ("sets.equivalent([1], [1, 1])", 25, 25 - 20),
        ("semver('1.0.0').compareTo(semver('1.2.3'))", 3, 3),
        ("{'a': 1, 'b': 2}.all(k, v, v > 0)", 41, 41 - 30),
        ("{'a': 1, 'b': 2}.exists(k, v, v > 0)", 43, 40 - 30),
        ("{'a': 1, 'b': 2}.existsOne(k, v, v > 0)", 40, 40 - 30),
        ("{'a': 1, 'b': 2}.transformMap(k, v, v + 1)", 71, 71 - 60),
        ("{'a': 1, 'b': 2}.transformMapEntry(k, v, v < 5, {k: v + 1})", 135, 135 - 60),
        ("[1, 2].transformList(i, v, v < 5, v + 1)", 53, 53 - 20),
    ] {
        let compiled = env.compile(expression).unwrap_or_else(|error| panic!("{error}"));
        let mut meter = Meter::new(limit::CALL);
        compiled.program().evaluate(&variables, &mut meter).unwrap_or_else(|error| panic!("{expression}: {error}"));
        assert_eq!((compiled.cost(&()).max, meter.spent()), (max_estimate, actual_cost), "{expression}");
    }
}
