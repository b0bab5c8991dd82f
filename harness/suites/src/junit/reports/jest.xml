<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="jest tests" tests="6" failures="2" errors="0" time="0.945">
  <testsuite name="cart" errors="0" failures="2" skipped="1" timestamp="2027-01-05T11:59:01" time="0.545" tests="5">
    <testcase classname="cart adds" name="cart adds" time="0.007">
    </testcase>
    <testcase classname="cart pays" name="cart pays" time="0.009">
      <failure>Error: expect(received).toBe(expected) // Object.is equality

Expected: 1
Received: 2</failure>
    </testcase>
    <testcase classname="cart ships 1" name="cart ships 1" time="0.001">
    </testcase>
    <testcase classname="cart ships 2" name="cart ships 2" time="0">
      <failure>TypeError: no address</failure>
    </testcase>
    <testcase classname="cart later" name="cart later" time="0">
      <skipped/>
    </testcase>
    <testcase classname="cart some day" name="cart some day" time="0">
    </testcase>
  </testsuite>
  <testsuite name="undefined" errors="0" failures="0" skipped="0" timestamp="2027-01-05T11:59:02" time="0.188" tests="1">
    <testcase classname=" flaky" name=" flaky" time="0.001">
    </testcase>
  </testsuite>
</testsuites>
