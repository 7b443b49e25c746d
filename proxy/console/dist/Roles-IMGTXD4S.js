import{i as a,j as b,k as c,l as d}from"./chunk-PEOFIWSH.js";import"./chunk-GXKRVINY.js";import"./chunk-WOT6VMZA.js";export{c as Names,b as NotEnforced,d as default,a as roleHref};
