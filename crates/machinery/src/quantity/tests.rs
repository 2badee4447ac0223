use proptest::prelude::*;
use serde_json::Value;

use super::*;

/// Results recorded from Kubernetes' code: text, error, canonical form, value, milli value, and the sum, difference and
/// ordering relative to the previous quantity.
const RECORDED: &str = include_str!("testdata.jsonl");

#[test]
fn quantities_match_kubernetes() {
    let mut previous: Option<Quantity> = None;
    for line in RECORDED.lines() {
        let case: Vec<Value> = serde_json::from_str(line).unwrap();
        let text = case[0].as_str().unwrap();
        let quantity = match Quantity::parse(text) {
            Ok(quantity) => quantity,
            Err(error) => {
                assert_eq!(Some(error.to_string().as_str()), case[1].as_str(), "{text}");
                continue;
            }
        };
        assert_eq!(case[1], Value::Null, "upstream rejects {text}");
        assert_eq!(quantity.to_string(), case[2], "canonical form of {text}");
        assert_eq!(quantity.value().to_string(), case[3], "value of {text}");
        assert_eq!(quantity.milli_value().to_string(), case[4], "milli value of {text}");
        if let Some(previous) = &previous {
            assert_eq!(previous.add(&quantity).to_string(), case[5], "{previous} + {text}");
            assert_eq!(previous.sub(&quantity).to_string(), case[6], "{previous} - {text}");
            assert_eq!(previous.cmp(&quantity) as i64, case[7], "{previous} <=> {text}");
        }
        previous = Some(quantity);
    }
}

#[test]
fn equality_is_by_amount() {
    let parse = |text| Quantity::parse(text).unwrap();
    assert_eq!(parse("1"), parse("1000m"));
    assert!(parse("1Ki") > parse("1k"));
    assert!(parse("-1") < parse("0"));
    assert!(parse("1e90000") > parse("1e80000"));
    assert!(parse("-1e90000") < parse("-1e80000"));
    assert_eq!(parse("1500m").value(), 2);
    assert!(Quantity::parse("1e999999999999").is_err());
}

proptest! {
    #[test]
    fn canonical_forms_are_fixed_points(text in "[+-]?[0-9]{1,12}(\\.[0-9]{0,6})?(n|u|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|e[0-9]|E-[0-9])?") {
        let first = Quantity::parse(&text).unwrap();
        // There is no suffix above E, so Kubernetes omits it: 1000E is printed as 1.
        let [min, max] = ["-1e21", "1e21"].map(|text| Quantity::parse(text).unwrap());
        prop_assume!(min < first && first < max);
        // Sums have no cached text, so this is the computed form.
        let canonical = first.add(&Quantity::zero()).to_string();
        let second = Quantity::parse(&canonical).unwrap();
        prop_assert_eq!(&first, &second);
        prop_assert_eq!(second.add(&Quantity::zero()).to_string(), canonical);
    }

    #[test]
    fn arbitrary_text_never_panics(text in "\\PC{0,24}") {
        let _ = Quantity::parse(&text);
    }

    #[test]
    fn arbitrary_numbers_never_panic(text in "[+-]?[0-9.]{0,30}[eEinumkKMGTP]{0,2}[+-]?[0-9]{0,5}") {
        if let Ok(quantity) = Quantity::parse(&text) {
            let _ = (quantity.to_string(), quantity.value(), quantity.milli_value());
        }
    }

    #[test]
    fn sums_and_differences_undo_each_other(a in "[0-9]{1,9}(m|Mi|k)?", b in "[0-9]{1,9}(m|Gi|)") {
        let (a, b) = (Quantity::parse(&a).unwrap(), Quantity::parse(&b).unwrap());
        prop_assert_eq!(a.add(&b).sub(&b), a);
    }
}
