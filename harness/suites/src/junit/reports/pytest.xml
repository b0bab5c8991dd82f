<?xml version="1.0" encoding="utf-8"?><testsuites name="pytest tests"><testsuite name="pytest" errors="1" failures="5" skipped="3" tests="22" time="0.223" timestamp="2027-01-05T11:58:11.382222+00:00" hostname="vm">
<testcase classname="test_shop.Cart" name="test_prices" time="0.024"><failure message="AssertionError: 1 == 1 : free">E   AssertionError: 1 == 1 : free</failure></testcase>
<testcase classname="test_shop.Cart" name="test_sizes" time="0.006" />
<testcase classname="test_shop" name="test_sub" time="0.016"><skipped type="pytest.skip" message="none">/shop/test_shop.py:12: none</skipped><failure message="AssertionError: wrong item&#10;assert 1 != 1">E   AssertionError: wrong item
    assert 1 != 1</failure><failure message="contains 1 failed subtest">contains 1 failed subtest</failure></testcase>
<testcase classname="test_shop" name="test_subskip" time="0.014"><skipped type="pytest.skip" message="none">/shop/test_shop.py:17: none</skipped></testcase>
<testcase classname="test_shop" name="test_ok" time="0.000" />
<testcase classname="test_shop" name="test_xfail" time="0.002"><skipped type="pytest.xfail" message="" /></testcase>
<testcase classname="test_shop" name="test_flaky" time="0.000" />
<testcase classname="test_shop" name="test_flaky" time="0.001" />
<testcase classname="test_shop" name="test_always" time="0.003" />
<testcase classname="test_shop" name="test_always" time="0.001"><failure message="KeyError: 'stock'">E   KeyError: 'stock'</failure></testcase>
<testcase classname="test_shop" name="test_teardown" time="0.003"><failure message="assert 1 == 2">E   assert 1 == 2</failure></testcase>
<testcase classname="test_shop" name="test_teardown" time="0.000"><error message="failed on teardown with &quot;OSError: closed&quot;">E   OSError: closed</error></testcase>
<testcase classname="test_shop" name="test_crash" time="0.000" /></testsuite></testsuites>
