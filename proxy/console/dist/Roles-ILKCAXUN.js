import{i as a,j as b,k as c,l as d}from"./chunk-EFL7TGU4.js";import"./chunk-ZO7MDBPE.js";import"./chunk-WOT6VMZA.js";export{c as Names,b as NotEnforced,d as default,a as roleHref};
